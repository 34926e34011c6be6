apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUI1RENDQVl1Z0F3SUJBZ0lVVVRtNnpsNklpZ2lFdm91S2lLdVl4djQ5YXRBd0NnWUlLb1pJemowRUF3SXcKUHpFOU1Ec0dBMVVFQXd3MGIzSmphR1Z6ZEhKaElHRjFkR2h2Y21sMGVTQmhORFJoTW1JNE1qWTVPR0V5T1RkbApOakZoTm1WbE9EYzBPVFF3TkRrMVpUQWdGdzAzTURBeE1ERXdNREF3TURCYUdBODVPVGs1TVRJek1USXpOVGsxCk9Wb3dQekU5TURzR0ExVUVBd3cwYjNKamFHVnpkSEpoSUdGMWRHaHZjbWwwZVNCaE5EUmhNbUk0TWpZNU9HRXkKT1RkbE5qRmhObVZsT0RjME9UUXdORGsxWlRCWk1CTUdCeXFHU000OUFnRUdDQ3FHU000OUF3RUhBMElBQkM1bgpsRkx5bUpSTDdkb2VvTndwZDBDT0luM2ZiOTI1SzBZMGFpK3REUnh6cHlJUm5GaEcxR2RGK0xCRlJFN3BFTG1SCmd6SmF5ZHVUMkErZGMwWUNuRStqWXpCaE1BOEdBMVVkRXdFQi93UUZNQU1CQWY4d0RnWURWUjBQQVFIL0JBUUQKQWdHR01CMEdBMVVkRGdRV0JCVFRPSGRtVmxnRGtjb0J2NmFHUVVLd2RqSCsyekFmQmdOVkhTTUVHREFXZ0JUVApPSGRtVmxnRGtjb0J2NmFHUVVLd2RqSCsyekFLQmdncWhrak9QUVFEQWdOSEFEQkVBaUFQRXVQbmRXRm00OE9tCm5BOEF5V1F1bTE4NkZTRytpVG9EVmJLNFpzUHByZ0lnU0JWYWNidmNuSkRuL2VtTE05eko5L0VjUE56NndTR2UKQW1UYXIyaWROeVE9Ci0tLS0tRU5EIENFUlRJRklDQVRFLS0tLS0K
    extensions:
    - extension:
        written-by: orchestra config kubeconfig
      name: orchestra.dev
    - extension:
        context: ""
        direct: true
        local-master: ""
        masters: []
      name: orchestra.dev/origin
    server: https://127.84.0.1:7170
    tls-server-name: orchestra.cluster
  name: orchestra-127.84.0.1-7170
contexts:
- context:
    cluster: orchestra-127.84.0.1-7170
    extensions:
    - extension:
        written-by: orchestra config kubeconfig
      name: orchestra.dev
    user: orchestra-127.84.0.1-7170
  name: orchestra-127.84.0.1-7170
current-context: orchestra-127.84.0.1-7170
kind: Config
users:
- name: orchestra-127.84.0.1-7170
  user:
    extensions:
    - extension:
        written-by: orchestra config kubeconfig
      name: orchestra.dev
    token: 5b7nxuro.fxxxr5snjtafusr4or6jg2almiokgvik
