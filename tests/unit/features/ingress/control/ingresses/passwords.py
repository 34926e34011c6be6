"""Hashes of the password "sesame", as OpenSSL and crypt(3) make them."""

from orchestra.pb import core

HASHES = {
    "apr1": "$apr1$AUJLHWYp$4ojbcacpIepJFo5KCFc980",
    "md5": "$1$xHWUbv1K$k5PCJ/5fyRE3aOPHEzoXN.",
    "2b": "$2b$04$cB.pB.LvjyvdVfydT1aTtu6CHMJNPi/Nt14rPXk2BLr/MS1twj8jG",
    "2a": "$2a$04$cB.pB.LvjyvdVfydT1aTtu6CHMJNPi/Nt14rPXk2BLr/MS1twj8jG",
    "2y": "$2y$04$cB.pB.LvjyvdVfydT1aTtu6CHMJNPi/Nt14rPXk2BLr/MS1twj8jG",
    "sha256": "$5$salt$OxrE/YB.T.kfQ1.N18zgYj6WnkiUTfkNCacavC5DfVC",
    "sha512": "$6$rounds=1000$s$tbAcOpXai8t5JDd1y44BoUJaTWzAazI3WYfy.RL7MD9WWBHet8wc49DfmCONVSgk2uuEULWCfJJWcpEx4Nzt9/",
    "des": "abnqrLigH.z/s",
    "sha": "{SHA}CEo1Ae3vaEXy8eQZjsOiuBz1xrw=",
    "ssha": "{SSHA}ar+euwBsRN40rATPw7zk8GMA89UA/2Fi",
    "plain": "{PLAIN}sesame",
}
# bcrypt with the cost 10.
SLOW_HASH = "$2b$10$rfAQ28MgvR7dOZFPH45Ube1Sy0wnMmgq2lQTslzz7wqkXHOJZlZ26"


def password_secret(hashes=HASHES, namespace="default"):
    """Returns the Secret "users" with an htpasswd file."""
    lines = "".join(f"{user}:{text}\n" for user, text in hashes.items())
    return core.Secret(metadata={"namespace": namespace, "name": "users"}, data={"auth": lines.encode()})
