"""The fuzz target for the ConfigMaps that configure cluster DNS."""

from dns.rdatatype import RdataType

from orchestra.objects.network.custom_dns import SettingsFile
from orchestra_agent.network.dns.custom_names import CustomNames
from orchestra_agent.network.dns.messages import DnsQuestion, is_valid_name

SEEDS = [
    b"lan:53, 10.0.0.0/8 {\n forward . 10.0.0.1:54 [::2]:53 {\n except b.lan\n force_tcp\n }\n}",
    b"hosts a lan {\n 10.0.0.1 a.lan # c\n fallthrough\n}\nrewrite continue name suffix .lan .org",
    b"rewrite stop {\n name regex (.*)\\.lan {1}.org\n answer auto\n}",
    b'template IN A lan {\n match "(?P<a>.)"\n answer "{{ .Name }} 60 IN CNAME {{ .Group.a }}.org"\n}',
    b'{"lan": ["10.0.0.1"]}',
]
_KEYS = (("coredns-custom", "a.server"), ("coredns-custom", "a.override"), ("kube-dns", "stubDomains"))


def dns_settings(data):
    text = data.decode(errors="replace")
    names = CustomNames([SettingsFile(*key, text) for key in _KEYS], lambda server: False)
    for original in ((), (b"a", b"lan"), (b"\xff.", b"lan")):
        question = DnsQuestion(names.rewritten(original), RdataType.A)
        assert is_valid_name(question.name)
        names.answer(question, original, max_records=10)
        names.routed(question, original)
