apiVersion: v1
items:
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2027-01-02T04:58:59Z"
    labels:
      kubernetes.io/metadata.name: default
    name: default
    resourceVersion: "8"
    uid: 89bfc80c-f0fc-4ccf-86d0-08a61b4cfdae
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    labels:
      kubernetes.io/metadata.name: kube-node-lease
    name: kube-node-lease
    resourceVersion: "93"
    uid: 4ab07266-42e8-4d47-a9aa-25682adc0c95
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    labels:
      kubernetes.io/metadata.name: kube-public
    name: kube-public
    resourceVersion: "76"
    uid: 6b5cae96-6c03-4782-8867-7b45916206db
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2027-01-02T04:58:59Z"
    labels:
      kubernetes.io/metadata.name: kube-system
    name: kube-system
    resourceVersion: "9"
    uid: c6cb24f2-ac1f-4d01-b70e-c0b190c6b74d
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2027-01-02T04:59:20Z"
    labels:
      kubernetes.io/metadata.name: notes
    name: notes
    resourceVersion: "449"
    uid: b5ccaa24-637d-43a6-b43e-75409feb7734
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"Namespace","metadata":{"annotations":{"team":"café"},"name":"shop"}}
      team: café
    creationTimestamp: "2027-01-02T04:59:07Z"
    labels:
      kubernetes.io/metadata.name: shop
    name: shop
    resourceVersion: "143"
    uid: b8ce96d6-4824-457d-a84b-a4b1c5011966
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5TCCAYugAwIBAgIUENWEoqTTYoMIKiR83aRXuiCkP7owCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYyZjFj
      NGIyMWJhNmIxNDI5MmFkMTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYy
      ZjFjNGIyMWJhNmIxNDI5MmFkMTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABPGM
      cEOPhLd68QjsazENcVlLczLL2dqCWuyCgHfAtMgKE69FQiH9M0O9aEcyfkchBSH5
      dfQYSbbEz9z7RaqKUvSjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTaE+Z3PfEOjDW2lKIRsgpTxkJg8TAfBgNVHSMEGDAWgBTa
      E+Z3PfEOjDW2lKIRsgpTxkJg8TAKBggqhkjOPQQDAgNIADBFAiEAoZmEyQHenU2Q
      iFtfdE5cvSl1qKt7+0IEBd9vdt6Y8BcCIFco04RleztpZGaZqKAEvu4BLtiLtLcq
      fUSizMP6ovBw
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    name: kube-root-ca.crt
    namespace: default
    resourceVersion: "73"
    uid: 0e587368-ef76-426c-a456-fa94a1eec0d1
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5TCCAYugAwIBAgIUENWEoqTTYoMIKiR83aRXuiCkP7owCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYyZjFj
      NGIyMWJhNmIxNDI5MmFkMTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYy
      ZjFjNGIyMWJhNmIxNDI5MmFkMTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABPGM
      cEOPhLd68QjsazENcVlLczLL2dqCWuyCgHfAtMgKE69FQiH9M0O9aEcyfkchBSH5
      dfQYSbbEz9z7RaqKUvSjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTaE+Z3PfEOjDW2lKIRsgpTxkJg8TAfBgNVHSMEGDAWgBTa
      E+Z3PfEOjDW2lKIRsgpTxkJg8TAKBggqhkjOPQQDAgNIADBFAiEAoZmEyQHenU2Q
      iFtfdE5cvSl1qKt7+0IEBd9vdt6Y8BcCIFco04RleztpZGaZqKAEvu4BLtiLtLcq
      fUSizMP6ovBw
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    name: kube-root-ca.crt
    namespace: kube-node-lease
    resourceVersion: "114"
    uid: 3f8650a4-e0c6-4a5f-9fd0-9a12cbb5afd1
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5TCCAYugAwIBAgIUENWEoqTTYoMIKiR83aRXuiCkP7owCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYyZjFj
      NGIyMWJhNmIxNDI5MmFkMTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYy
      ZjFjNGIyMWJhNmIxNDI5MmFkMTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABPGM
      cEOPhLd68QjsazENcVlLczLL2dqCWuyCgHfAtMgKE69FQiH9M0O9aEcyfkchBSH5
      dfQYSbbEz9z7RaqKUvSjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTaE+Z3PfEOjDW2lKIRsgpTxkJg8TAfBgNVHSMEGDAWgBTa
      E+Z3PfEOjDW2lKIRsgpTxkJg8TAKBggqhkjOPQQDAgNIADBFAiEAoZmEyQHenU2Q
      iFtfdE5cvSl1qKt7+0IEBd9vdt6Y8BcCIFco04RleztpZGaZqKAEvu4BLtiLtLcq
      fUSizMP6ovBw
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    name: kube-root-ca.crt
    namespace: kube-public
    resourceVersion: "98"
    uid: 0ffcd026-baf1-42f7-b022-fd2434b89bc5
- apiVersion: v1
  data:
    client-ca-file: |
      -----BEGIN CERTIFICATE-----
      MIIB5TCCAYugAwIBAgIUENWEoqTTYoMIKiR83aRXuiCkP7owCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYyZjFj
      NGIyMWJhNmIxNDI5MmFkMTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYy
      ZjFjNGIyMWJhNmIxNDI5MmFkMTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABPGM
      cEOPhLd68QjsazENcVlLczLL2dqCWuyCgHfAtMgKE69FQiH9M0O9aEcyfkchBSH5
      dfQYSbbEz9z7RaqKUvSjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTaE+Z3PfEOjDW2lKIRsgpTxkJg8TAfBgNVHSMEGDAWgBTa
      E+Z3PfEOjDW2lKIRsgpTxkJg8TAKBggqhkjOPQQDAgNIADBFAiEAoZmEyQHenU2Q
      iFtfdE5cvSl1qKt7+0IEBd9vdt6Y8BcCIFco04RleztpZGaZqKAEvu4BLtiLtLcq
      fUSizMP6ovBw
      -----END CERTIFICATE-----
    requestheader-allowed-names: '["front-proxy-client"]'
    requestheader-client-ca-file: |
      -----BEGIN CERTIFICATE-----
      MIIB0zCCAXigAwIBAgIBATAKBggqhkjOPQQDAjA/MT0wOwYDVQQDDDRvcmNoZXN0
      cmEgYXV0aG9yaXR5IGU0NzBhYjI1NWNjNGViOGEzNTY2ZTAzMDFiN2VlN2VmMCAX
      DTcwMDEwMTAwMDAwMFoYDzk5OTkxMjMxMjM1OTU5WjA/MT0wOwYDVQQDDDRvcmNo
      ZXN0cmEgYXV0aG9yaXR5IGU0NzBhYjI1NWNjNGViOGEzNTY2ZTAzMDFiN2VlN2Vm
      MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE5t3sh20OV+lpiRH9AN7Rqo0fyH2k
      wO3T+jj4mSJUe3J36hb/E6dgl0TKk0D7QAHbmMQstfxxHrrtG8egpgX4kqNjMGEw
      DwYDVR0TAQH/BAUwAwEB/zAOBgNVHQ8BAf8EBAMCAYYwHQYDVR0OBBYEFPuErTRT
      Ozx/IVp3p2fV2/gALFZAMB8GA1UdIwQYMBaAFPuErTRTOzx/IVp3p2fV2/gALFZA
      MAoGCCqGSM49BAMCA0kAMEYCIQCmMMMsZKKO55GvFOnJ1plgnqoEBvfiEf8c3ou1
      n5DHcgIhANEMLcHGUL4RtavPOkEclTWSs//Im2qMEKVPQsn72gPm
      -----END CERTIFICATE-----
    requestheader-extra-headers-prefix: '["X-Remote-Extra-"]'
    requestheader-group-headers: '["X-Remote-Group"]'
    requestheader-uid-headers: '["X-Remote-Uid"]'
    requestheader-username-headers: '["X-Remote-User"]'
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    name: extension-apiserver-authentication
    namespace: kube-system
    resourceVersion: "78"
    uid: d83ae5c7-ad9a-430d-b6e9-0e066f52571f
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5TCCAYugAwIBAgIUENWEoqTTYoMIKiR83aRXuiCkP7owCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYyZjFj
      NGIyMWJhNmIxNDI5MmFkMTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYy
      ZjFjNGIyMWJhNmIxNDI5MmFkMTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABPGM
      cEOPhLd68QjsazENcVlLczLL2dqCWuyCgHfAtMgKE69FQiH9M0O9aEcyfkchBSH5
      dfQYSbbEz9z7RaqKUvSjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTaE+Z3PfEOjDW2lKIRsgpTxkJg8TAfBgNVHSMEGDAWgBTa
      E+Z3PfEOjDW2lKIRsgpTxkJg8TAKBggqhkjOPQQDAgNIADBFAiEAoZmEyQHenU2Q
      iFtfdE5cvSl1qKt7+0IEBd9vdt6Y8BcCIFco04RleztpZGaZqKAEvu4BLtiLtLcq
      fUSizMP6ovBw
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    name: kube-root-ca.crt
    namespace: kube-system
    resourceVersion: "72"
    uid: bea4cc11-2cee-44b3-9b94-3da573870691
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5TCCAYugAwIBAgIUENWEoqTTYoMIKiR83aRXuiCkP7owCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYyZjFj
      NGIyMWJhNmIxNDI5MmFkMTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYy
      ZjFjNGIyMWJhNmIxNDI5MmFkMTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABPGM
      cEOPhLd68QjsazENcVlLczLL2dqCWuyCgHfAtMgKE69FQiH9M0O9aEcyfkchBSH5
      dfQYSbbEz9z7RaqKUvSjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTaE+Z3PfEOjDW2lKIRsgpTxkJg8TAfBgNVHSMEGDAWgBTa
      E+Z3PfEOjDW2lKIRsgpTxkJg8TAKBggqhkjOPQQDAgNIADBFAiEAoZmEyQHenU2Q
      iFtfdE5cvSl1qKt7+0IEBd9vdt6Y8BcCIFco04RleztpZGaZqKAEvu4BLtiLtLcq
      fUSizMP6ovBw
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-02T04:59:20Z"
    name: kube-root-ca.crt
    namespace: notes
    resourceVersion: "451"
    uid: afa68714-2abd-467b-b787-3af219e2a5aa
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5TCCAYugAwIBAgIUENWEoqTTYoMIKiR83aRXuiCkP7owCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYyZjFj
      NGIyMWJhNmIxNDI5MmFkMTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3ZGJiZTJjMzE3ZTYy
      ZjFjNGIyMWJhNmIxNDI5MmFkMTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABPGM
      cEOPhLd68QjsazENcVlLczLL2dqCWuyCgHfAtMgKE69FQiH9M0O9aEcyfkchBSH5
      dfQYSbbEz9z7RaqKUvSjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTaE+Z3PfEOjDW2lKIRsgpTxkJg8TAfBgNVHSMEGDAWgBTa
      E+Z3PfEOjDW2lKIRsgpTxkJg8TAKBggqhkjOPQQDAgNIADBFAiEAoZmEyQHenU2Q
      iFtfdE5cvSl1qKt7+0IEBd9vdt6Y8BcCIFco04RleztpZGaZqKAEvu4BLtiLtLcq
      fUSizMP6ovBw
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-02T04:59:07Z"
    name: kube-root-ca.crt
    namespace: shop
    resourceVersion: "145"
    uid: 92c51270-a5c3-4e54-8499-b2674eb5e0d8
- apiVersion: v1
  binaryData:
    blob: AAEC/v8=
  data:
    app.ini: |
      [a]
      b = 1
    greeting: Grüße, 世界
  kind: ConfigMap
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","binaryData":{"blob":"AAEC/v8="},"data":{"app.ini":"[a]\nb = 1\n","greeting":"Grüße, 世界"},"kind":"ConfigMap","metadata":{"annotations":{},"name":"settings","namespace":"shop"}}
    creationTimestamp: "2027-01-02T04:59:08Z"
    name: settings
    namespace: shop
    resourceVersion: "149"
    uid: 3301071e-de09-46aa-a2c5-d3fe6a7ac28e
- apiVersion: v1
  data:
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNyVENDQWxPZ0F3SUJBZ0lVZnBndVlydFRhR0JiMVdTUFFSTytXS2R1dzJBd0NnWUlLb1pJemowRUF3SXcKUURFU01CQUdBMVVFQ2d3SlQzSmphR1Z6ZEhKaE1Tb3dLQVlEVlFRRERDRlBjbU5vWlhOMGNtRWdhRzl0WlNCaApkWFJvYjNKcGRIa2dOR0UwTVdNMU9EUXdJQmNOTnpBd01UQXhNREF3TURBd1doZ1BPVGs1T1RFeU16RXlNelU1Ck5UbGFNRUF4RWpBUUJnTlZCQW9NQ1U5eVkyaGxjM1J5WVRFcU1DZ0dBMVVFQXd3aFQzSmphR1Z6ZEhKaElHaHYKYldVZ1lYVjBhRzl5YVhSNUlEUmhOREZqTlRnME1Ga3dFd1lIS29aSXpqMENBUVlJS29aSXpqMERBUWNEUWdBRQpIOWUzRllQbS9rOTV0SWtQYlRuYWc3YU5nV2ZMQjJ2OVUzUDg2M2FUVjV1WDZLMlV2aGxicjR3WGJkZ1hsK1N2CmI3SlloWkVBaFozSjUyQzdPOUNicXFPQ0FTY3dnZ0VqTUE4R0ExVWRFd0VCL3dRRk1BTUJBZjh3RGdZRFZSMFAKQVFIL0JBUURBZ0dHTUIwR0ExVWREZ1FXQkJSQzNrY0FJdnJHVWIrK0hIY2M0U2ZjYUtFRlVEQ0JxZ1lEVlIwZQpBUUgvQklHZk1JR2NvR2d3QzRJSmJHOWpZV3hvYjNOME1BZUNCV3h2WTJGc01BMkNDMnh2WTJGc1pHOXRZV2x1Ck1BV0NBMnhoYmpBR2dnUm9iMjFsTUF1Q0NXaHZiV1V1WVhKd1lUQUdnZ1JqYjNKd01BcUNDR2x1ZEdWeWJtRnMKTUFhQ0JIUmxjM1F3Q1lJSFpYaGhiWEJzWmFFd01BcUhDQUFBQUFBQUFBQUFNQ0tISUFBQUFBQUFBQUFBQUFBQQpBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBTUJNR0ExVWRKUVFNTUFvR0NDc0dBUVVGQndNQk1COEdBMVVkCkl3UVlNQmFBRkVMZVJ3QWkrc1pSdjc0Y2R4emhKOXhvb1FWUU1Bb0dDQ3FHU000OUJBTUNBMGdBTUVVQ0lRQ04KV3REdnMyc3dDcTVHNGdzN25NSXNBaUZPVy9uN3ZId29mMExMc3ZmWHlnSWdCR2NCbUtBdGpxZmhXTEdycWRKUgp2TGZHWURCcjlkNkxqYXhiZy9RWjk5WT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ3cwOSt0NXl6Yis5WDA3ekcKNDdDRjcrbnhIUjVNNkxuYnNsNXRlZ09KVDNxaFJBTkNBQVFmMTdjVmcrYitUM20waVE5dE9kcUR0bzJCWjhzSAphLzFUYy96cmRwTlhtNWZvclpTK0dWdXZqQmR0MkJlWDVLOXZzbGlGa1FDRm5jbm5ZTHM3MEp1cQotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    creationTimestamp: "2027-01-02T04:59:11Z"
    name: orchestra-home-authority
    namespace: kube-system
    resourceVersion: "272"
    uid: 438a9c8d-46ab-4937-b989-c849c9abaf6a
  type: Opaque
- apiVersion: v1
  data:
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJyekNDQVZXZ0F3SUJBZ0lVQ29KbUE2QXdYTGdXTXVkWTRBRVJrRnFhaHZnd0NnWUlLb1pJemowRUF3SXcKS0RFbU1DUUdBMVVFQXd3ZFQzSmphR1Z6ZEhKaElHUmxabUYxYkhRZ1kyVnlkR2xtYVdOaGRHVXdJQmNOTnpBdwpNVEF4TURBd01EQXdXaGdQT1RrNU9URXlNekV5TXpVNU5UbGFNQ2d4SmpBa0JnTlZCQU1NSFU5eVkyaGxjM1J5CllTQmtaV1poZFd4MElHTmxjblJwWm1sallYUmxNRmt3RXdZSEtvWkl6ajBDQVFZSUtvWkl6ajBEQVFjRFFnQUUKZTZIeFhPM0g2ZDBpY1lOZXVKVEtKa0tyNnl4VFVkTTArck92SEx1WElKdHIzblVySm9PUVduUG1mOFFZMHFIWgppZU4xdFNtM1RlbXB2c3BXTGN0V2txTmJNRmt3REFZRFZSMFRBUUgvQkFJd0FEQU9CZ05WSFE4QkFmOEVCQU1DCkI0QXdIUVlEVlIwT0JCWUVGRlhGM2pJUjYwdC84TlpmMUdsSXZ5SnlwRDRWTUJvR0ExVWRFUVFUTUJHQ0QybHUKWjNKbGMzTXVhVzUyWVd4cFpEQUtCZ2dxaGtqT1BRUURBZ05JQURCRkFpRUErVVFjU0h4dzdqM0ZDOE8wNHY2KwpCSUcrQWFzNUd3TTBKeXRHcTkxamhPa0NJRlN4QmRIbExucFRsbUdlb1RaOFcvUjVPRHpnYjBuNGVBTnpoeU9GCklWVkwKLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZzBSZmQraUw3cThMSGkwV28KR1hPV0dodmlVUEZHS1dWNitNM2dQNzRQVUgraFJBTkNBQVI3b2ZGYzdjZnAzU0p4ZzE2NGxNb21RcXZyTEZOUgowelQ2czY4Y3U1Y2dtMnZlZFNzbWc1QmFjK1oveEJqU29kbUo0M1cxS2JkTjZhbSt5bFl0eTFhUwotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    creationTimestamp: "2027-01-02T04:59:10Z"
    name: orchestra-ingress-tls
    namespace: kube-system
    resourceVersion: "267"
    uid: a8b1e81a-dc39-4662-a2c0-24f83981c3b4
  type: kubernetes.io/tls
- apiVersion: v1
  data:
    STORE_PASSWORD: b3BlbiBzZXNhbWU=
  immutable: true
  kind: Secret
  metadata:
    creationTimestamp: "2027-01-02T04:59:20Z"
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: store
    name: store-env-6a90984224
    namespace: notes
    resourceVersion: "461"
    uid: 5521d8f5-e969-442f-844b-5c706b4d4024
  type: Opaque
- apiVersion: v1
  data:
    password: czNjcmV0IHdpdGggc3BhY2Vz
  immutable: true
  kind: Secret
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","data":{"password":""},"immutable":true,"kind":"Secret","metadata":{"annotations":{},"name":"door","namespace":"shop"},"type":"Opaque"}
    creationTimestamp: "2027-01-02T04:59:08Z"
    name: door
    namespace: shop
    resourceVersion: "150"
    uid: c3aa63ea-c151-41ec-b73e-2b0bb3f667b3
  type: Opaque
- apiVersion: v1
  data:
    ca.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNyVENDQWxPZ0F3SUJBZ0lVZnBndVlydFRhR0JiMVdTUFFSTytXS2R1dzJBd0NnWUlLb1pJemowRUF3SXcKUURFU01CQUdBMVVFQ2d3SlQzSmphR1Z6ZEhKaE1Tb3dLQVlEVlFRRERDRlBjbU5vWlhOMGNtRWdhRzl0WlNCaApkWFJvYjNKcGRIa2dOR0UwTVdNMU9EUXdJQmNOTnpBd01UQXhNREF3TURBd1doZ1BPVGs1T1RFeU16RXlNelU1Ck5UbGFNRUF4RWpBUUJnTlZCQW9NQ1U5eVkyaGxjM1J5WVRFcU1DZ0dBMVVFQXd3aFQzSmphR1Z6ZEhKaElHaHYKYldVZ1lYVjBhRzl5YVhSNUlEUmhOREZqTlRnME1Ga3dFd1lIS29aSXpqMENBUVlJS29aSXpqMERBUWNEUWdBRQpIOWUzRllQbS9rOTV0SWtQYlRuYWc3YU5nV2ZMQjJ2OVUzUDg2M2FUVjV1WDZLMlV2aGxicjR3WGJkZ1hsK1N2CmI3SlloWkVBaFozSjUyQzdPOUNicXFPQ0FTY3dnZ0VqTUE4R0ExVWRFd0VCL3dRRk1BTUJBZjh3RGdZRFZSMFAKQVFIL0JBUURBZ0dHTUIwR0ExVWREZ1FXQkJSQzNrY0FJdnJHVWIrK0hIY2M0U2ZjYUtFRlVEQ0JxZ1lEVlIwZQpBUUgvQklHZk1JR2NvR2d3QzRJSmJHOWpZV3hvYjNOME1BZUNCV3h2WTJGc01BMkNDMnh2WTJGc1pHOXRZV2x1Ck1BV0NBMnhoYmpBR2dnUm9iMjFsTUF1Q0NXaHZiV1V1WVhKd1lUQUdnZ1JqYjNKd01BcUNDR2x1ZEdWeWJtRnMKTUFhQ0JIUmxjM1F3Q1lJSFpYaGhiWEJzWmFFd01BcUhDQUFBQUFBQUFBQUFNQ0tISUFBQUFBQUFBQUFBQUFBQQpBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBTUJNR0ExVWRKUVFNTUFvR0NDc0dBUVVGQndNQk1COEdBMVVkCkl3UVlNQmFBRkVMZVJ3QWkrc1pSdjc0Y2R4emhKOXhvb1FWUU1Bb0dDQ3FHU000OUJBTUNBMGdBTUVVQ0lRQ04KV3REdnMyc3dDcTVHNGdzN25NSXNBaUZPVy9uN3ZId29mMExMc3ZmWHlnSWdCR2NCbUtBdGpxZmhXTEdycWRKUgp2TGZHWURCcjlkNkxqYXhiZy9RWjk5WT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNBVENDQWFlZ0F3SUJBZ0lVREZ3SXYyS0hDUE9YdEtnRHBCUFJvdE1FWkhBd0NnWUlLb1pJemowRUF3SXcKUURFU01CQUdBMVVFQ2d3SlQzSmphR1Z6ZEhKaE1Tb3dLQVlEVlFRRERDRlBjbU5vWlhOMGNtRWdhRzl0WlNCaApkWFJvYjNKcGRIa2dOR0UwTVdNMU9EUXdIaGNOTWpjd01UQXhNRFExT1RFeFdoY05NamN3TkRBeE1EUTFPVEV4CldqQXRNUkl3RUFZRFZRUUtEQWxQY21Ob1pYTjBjbUV4RnpBVkJnTlZCQU1NRG5Ob2IzQXVhRzl0WlM1aGNuQmgKTUZrd0V3WUhLb1pJemowQ0FRWUlLb1pJemowREFRY0RRZ0FFbHVkUkxwTldZMllSbSt1Ni81Q0V3cnl5WHFVUQpHQnpOazlvS3crMS9QUVpJOUFFZ3lGU2xldTlNdEhBNlRwNkYzSEtQWFBKY2hINnBxZ0NRUUhWekpxT0JrVENCCmpqQU1CZ05WSFJNQkFmOEVBakFBTUE0R0ExVWREd0VCL3dRRUF3SUhnREFkQmdOVkhRNEVGZ1FVM0ZDN0dvb28KYW1NV3R4NWNrSFFGSEN3ckp3d3dHUVlEVlIwUkJCSXdFSUlPYzJodmNDNW9iMjFsTG1GeWNHRXdFd1lEVlIwbApCQXd3Q2dZSUt3WUJCUVVIQXdFd0h3WURWUjBqQkJnd0ZvQVVRdDVIQUNMNnhsRy92aHgzSE9FbjNHaWhCVkF3CkNnWUlLb1pJemowRUF3SURTQUF3UlFJZ1NLMjlXQnFCdENOTXZOTzF4dEVnaFRCTERBRllyY3VSOEtyOVNEWVcKNldRQ0lRQ2lTOCtuVHFkTUhFbkFFUGNlUElXcHhucWhJRUFMOEdXOWRjQjNnNFhwWXc9PQotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ2VoSWFTb2FoM1Rub1p4MGgKeGRhL3JHVlZKVktiSWxUSEZNRWVBdjlMVzhXaFJBTkNBQVNXNTFFdWsxWmpaaEdiNjdyL2tJVEN2TEplcFJBWQpITTJUMmdyRDdYODlCa2owQVNESVZLVjY3MHkwY0RwT25vWGNjbzljOGx5RWZxbXFBSkJBZFhNbQotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    annotations:
      orchestra.dev/certificate-sha256: 4cdb50001849a4b78d44675c806e0a8df72179cf079526c6809d0a84f724991a
      orchestra.dev/issuer: cluster
    creationTimestamp: "2027-01-02T04:59:11Z"
    name: issued-tls
    namespace: shop
    resourceVersion: "273"
    uid: 38e390e7-0369-4b61-bd84-6ec14a005a18
  type: kubernetes.io/tls
- apiVersion: v1
  data:
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJXRENCLzZBREFnRUNBaFJOTGt1R1Z6TEZnNkdMYmxmY3BBaGJ1WmVSeGpBS0JnZ3Foa2pPUFFRREFqQWIKTVJrd0Z3WURWUVFEREJCemFHOXdMbVY0WVcxd2JHVXViM0puTUNBWERUQXdNREV3TVRBd01EQXdNRm9ZRHprdwpNREF3TVRBeE1EQXdNREF3V2pBYk1Sa3dGd1lEVlFRRERCQnphRzl3TG1WNFlXMXdiR1V1YjNKbk1Ga3dFd1lICktvWkl6ajBDQVFZSUtvWkl6ajBEQVFjRFFnQUUxSmRsQ1MzWW55TVB5aER0VVVaSzdQTFdjSUtFcnZsNS9vM3IKblhNOHc1cFJtMWIvZ2I0bVhQc0hYTWlnSGRNYXFoTWlMRlNtWEY3dlBqWmxLQm5pR2FNZk1CMHdHd1lEVlIwUgpCQlF3RW9JUWMyaHZjQzVsZUdGdGNHeGxMbTl5WnpBS0JnZ3Foa2pPUFFRREFnTklBREJGQWlBa1krNGJYV3E1CkFSOE55bm5QODN5MWxsWEJTQ1FwTDN4Q0RyWHFQNGpyY3dJaEFNTGwwTmIrdXJPS0MxT3BDQW5IeEhSUHFzM0gKQ1k4L0pKV0dwVDE2Yzd2dAotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ0ZBY0luS3N0aGtyUnA0RG8KcW84NHJhdnMrcFNRU2dSL1FwUUNHWndZTENlaFJBTkNBQVRVbDJVSkxkaWZJdy9LRU8xUlJrcnM4dFp3Z29TdQorWG4ramV1ZGN6ekRtbEdiVnYrQnZpWmMrd2RjeUtBZDB4cXFFeUlzVktaY1h1OCtObVVvR2VJWgotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    creationTimestamp: "2027-01-02T04:59:17Z"
    name: own-tls
    namespace: shop
    resourceVersion: "442"
    uid: 60c5f2f3-b83b-4034-8d56-0ff80bc67173
  type: kubernetes.io/tls
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    name: default
    namespace: default
    resourceVersion: "71"
    uid: 1aa7c0c5-d768-4239-860e-c25579d2ad38
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    name: default
    namespace: kube-node-lease
    resourceVersion: "113"
    uid: 32066cb9-fd74-4f26-bd1c-12c72ebb4806
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    name: default
    namespace: kube-public
    resourceVersion: "97"
    uid: 7d6b3b5d-f8ce-462a-a932-44197c4df0ca
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    name: default
    namespace: kube-system
    resourceVersion: "70"
    uid: 3fabb95a-ca53-4749-9318-207db7f120d8
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-02T04:59:20Z"
    name: default
    namespace: notes
    resourceVersion: "450"
    uid: 27fe19d3-9de1-45f9-97db-6bc03a259ade
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-02T04:59:07Z"
    name: default
    namespace: shop
    resourceVersion: "144"
    uid: ed191379-b05e-4802-95ea-8f88cca04fde
- apiVersion: v1
  kind: Service
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    labels:
      component: apiserver
      provider: kubernetes
    name: kubernetes
    namespace: default
    resourceVersion: "77"
    uid: 2d089547-1a2a-4ef3-8a4c-67abd7afcf5d
  spec:
    clusterIP: 10.96.0.1
    clusterIPs:
    - 10.96.0.1
    internalTrafficPolicy: Cluster
    ipFamilies:
    - IPv4
    ipFamilyPolicy: SingleStack
    ports:
    - name: https
      port: 443
      protocol: TCP
      targetPort: 7170
    sessionAffinity: None
    type: ClusterIP
  status: {}
- apiVersion: v1
  kind: Service
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    labels:
      app.kubernetes.io/managed-by: orchestra
      k8s-app: kube-dns
      kubernetes.io/cluster-service: "true"
    name: kube-dns
    namespace: kube-system
    resourceVersion: "94"
    uid: c9906a02-b99f-4237-9d3d-82038649a267
  spec:
    clusterIP: 10.96.0.10
    clusterIPs:
    - 10.96.0.10
    internalTrafficPolicy: Cluster
    ipFamilies:
    - IPv4
    ipFamilyPolicy: SingleStack
    ports:
    - name: dns
      port: 53
      protocol: UDP
      targetPort: 53
    - name: dns-tcp
      port: 53
      protocol: TCP
      targetPort: 53
    sessionAffinity: None
    type: ClusterIP
  status: {}
- apiVersion: v1
  kind: Service
  metadata:
    annotations:
      orchestra.dev/dns-aliases: notes-store-1
    creationTimestamp: "2027-01-02T04:59:20Z"
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: store
    name: store
    namespace: notes
    resourceVersion: "467"
    uid: beb739ea-d09e-4d07-b962-f4cc78134172
  spec:
    clusterIP: None
    clusterIPs:
    - None
    internalTrafficPolicy: Cluster
    ipFamilies:
    - IPv4
    ipFamilyPolicy: SingleStack
    publishNotReadyAddresses: true
    selector:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: store
    sessionAffinity: None
    type: ClusterIP
  status: {}
- apiVersion: v1
  kind: Service
  metadata:
    annotations:
      orchestra.dev/dns-aliases: notes-web-1
    creationTimestamp: "2027-01-02T04:59:20Z"
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
    name: web
    namespace: notes
    resourceVersion: "470"
    uid: bb437c96-bd25-4ab9-b64c-eef774ecb65f
  spec:
    clusterIP: None
    clusterIPs:
    - None
    internalTrafficPolicy: Cluster
    ipFamilies:
    - IPv4
    ipFamilyPolicy: SingleStack
    publishNotReadyAddresses: true
    selector:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
    sessionAffinity: None
    type: ClusterIP
  status: {}
- apiVersion: v1
  kind: Service
  metadata:
    creationTimestamp: "2027-01-02T04:59:20Z"
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
    name: web-ports
    namespace: notes
    resourceVersion: "480"
    uid: edc740b4-e07e-4f77-bdf0-73c18688d5ad
  spec:
    allocateLoadBalancerNodePorts: false
    clusterIP: 10.96.221.243
    clusterIPs:
    - 10.96.221.243
    externalTrafficPolicy: Cluster
    internalTrafficPolicy: Cluster
    ipFamilies:
    - IPv4
    ipFamilyPolicy: SingleStack
    loadBalancerClass: orchestra.dev/host-ports
    ports:
    - name: tcp-8088
      port: 8088
      protocol: TCP
      targetPort: 8000
    publishNotReadyAddresses: true
    selector:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
    sessionAffinity: None
    type: LoadBalancer
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:20Z"
      message: Every ready node serves the ports.
      reason: Published
      status: "True"
      type: PortsPublished
    loadBalancer:
      ingress:
      - ip: 192.168.84.11
        ipMode: Proxy
- apiVersion: v1
  kind: Service
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"Service","metadata":{"annotations":{},"name":"front","namespace":"shop"},"spec":{"ports":[{"name":"http","nodePort":31080,"port":80,"targetPort":"http"}],"selector":{"app":"front"},"type":"NodePort"}}
    creationTimestamp: "2027-01-02T04:59:08Z"
    name: front
    namespace: shop
    resourceVersion: "151"
    uid: 8bc003c1-4ce0-4edc-afe8-ed5b9d2efd7d
  spec:
    clusterIP: 10.96.150.52
    clusterIPs:
    - 10.96.150.52
    externalTrafficPolicy: Cluster
    internalTrafficPolicy: Cluster
    ipFamilies:
    - IPv4
    ipFamilyPolicy: SingleStack
    ports:
    - name: http
      nodePort: 31080
      port: 80
      protocol: TCP
      targetPort: http
    selector:
      app: front
    sessionAffinity: None
    type: NodePort
  status: {}
- apiVersion: v1
  kind: Service
  metadata:
    annotations:
      orchestra.dev/given: label:gateway.networking.k8s.io/gateway-name
    creationTimestamp: "2027-01-02T04:59:10Z"
    labels:
      app.kubernetes.io/managed-by: orchestra-edge
      gateway.networking.k8s.io/gateway-name: front
    name: front-orchestra
    namespace: shop
    ownerReferences:
    - apiVersion: gateway.networking.k8s.io/v1
      controller: true
      kind: Gateway
      name: front
      uid: 8da2df78-3502-401f-acf5-5aeeeb9ee6eb
    resourceVersion: "268"
    uid: 06ebd399-a47c-4d6f-bde1-1fc66cc51b13
  spec:
    clusterIP: 10.96.101.120
    clusterIPs:
    - 10.96.101.120
    internalTrafficPolicy: Cluster
    ipFamilies:
    - IPv4
    ipFamilyPolicy: PreferDualStack
    ports:
    - name: http-80
      port: 80
      protocol: TCP
      targetPort: 61285
    sessionAffinity: None
    type: ClusterIP
  status: {}
- apiVersion: apps/v1
  kind: Deployment
  metadata:
    annotations:
      deployment.kubernetes.io/revision: "1"
    creationTimestamp: "2027-01-02T04:59:20Z"
    generation: 1
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
    name: web
    namespace: notes
    resourceVersion: "522"
    uid: 85d64ad5-a434-4062-952b-01da9fb7c0fe
  spec:
    progressDeadlineSeconds: 600
    replicas: 1
    revisionHistoryLimit: 10
    selector:
      matchLabels:
        orchestra.dev/compose-project: notes
        orchestra.dev/compose-service: web
    strategy:
      type: Recreate
    template:
      metadata:
        annotations:
          orchestra.dev/compose-containers: '{"web": {"image": "box:1", "service": "web"}}'
          orchestra.dev/depends-on: '[{"kind": "StatefulSet", "name": "store", "condition": "started", "required": true}]'
          orchestra.dev/docker-options: '{"web":{"populate":["pages"]}}'
        labels:
          compose-network.orchestra.dev/notes_default: "true"
          orchestra.dev/compose-project: notes
          orchestra.dev/compose-service: web
          orchestra.dev/config-hash: 7e0d42e10a
      spec:
        automountServiceAccountToken: false
        containers:
        - args:
          - python3
          - -m
          - http.server
          - "8000"
          - --directory
          - /pages
          image: box:1
          imagePullPolicy: IfNotPresent
          name: web
          ports:
          - containerPort: 8000
            protocol: TCP
          securityContext:
            seccompProfile:
              type: RuntimeDefault
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /pages
            name: pages
            readOnly: true
        dnsConfig:
          searches:
          - network-notes-default.svc.cluster.local
        dnsPolicy: ClusterFirst
        enableServiceLinks: false
        restartPolicy: Always
        schedulerName: default-scheduler
        schedulingGates:
        - name: orchestra.dev/start-order
        securityContext: {}
        terminationGracePeriodSeconds: 1
        volumes:
        - name: pages
          persistentVolumeClaim:
            claimName: pages
  status:
    availableReplicas: 1
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:21Z"
      lastUpdateTime: "2027-01-02T04:59:21Z"
      message: Deployment has minimum availability.
      reason: MinimumReplicasAvailable
      status: "True"
      type: Available
    - lastTransitionTime: "2027-01-02T04:59:20Z"
      lastUpdateTime: "2027-01-02T04:59:21Z"
      message: ReplicaSet "web-9jq6szb5xf" has successfully progressed.
      reason: NewReplicaSetAvailable
      status: "True"
      type: Progressing
    observedGeneration: 1
    readyReplicas: 1
    replicas: 1
    terminatingReplicas: 0
    updatedReplicas: 1
- apiVersion: apps/v1
  kind: Deployment
  metadata:
    annotations:
      deployment.kubernetes.io/revision: "3"
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apps/v1","kind":"Deployment","metadata":{"annotations":{"kubernetes.io/change-cause":"change 3"},"name":"front","namespace":"shop"},"spec":{"replicas":2,"selector":{"matchLabels":{"app":"front"}},"template":{"metadata":{"labels":{"app":"front"}},"spec":{"containers":[{"command":["python3","-m","http.server","$(PORT)","--bind","$(HOST)"],"env":[{"name":"VERSION","value":"3"},{"name":"DOOR","valueFrom":{"secretKeyRef":{"key":"password","name":"door"}}}],"name":"web","ports":[{"containerPort":8080,"name":"http"}],"readinessProbe":{"periodSeconds":1,"tcpSocket":{"port":"http"}},"resources":{"limits":{"memory":"128Mi"},"requests":{"cpu":"10m","memory":"16Mi"}},"volumeMounts":[{"mountPath":"/etc/shop","name":"conf"},{"mountPath":"/scratch","name":"scratch"}]}],"terminationGracePeriodSeconds":1,"volumes":[{"configMap":{"name":"settings"},"name":"conf"},{"emptyDir":{},"name":"scratch"}]}}}}
      kubernetes.io/change-cause: change 3
    creationTimestamp: "2027-01-02T04:59:08Z"
    generation: 3
    name: front
    namespace: shop
    resourceVersion: "425"
    uid: 096a3715-690f-411f-b8ea-02ba06d9f24a
  spec:
    progressDeadlineSeconds: 600
    replicas: 2
    revisionHistoryLimit: 10
    selector:
      matchLabels:
        app: front
    strategy:
      rollingUpdate:
        maxSurge: 25%
        maxUnavailable: 25%
      type: RollingUpdate
    template:
      metadata:
        labels:
          app: front
      spec:
        containers:
        - command:
          - python3
          - -m
          - http.server
          - $(PORT)
          - --bind
          - $(HOST)
          env:
          - name: VERSION
            value: "3"
          - name: DOOR
            valueFrom:
              secretKeyRef:
                key: password
                name: door
          name: web
          ports:
          - containerPort: 8080
            name: http
            protocol: TCP
          readinessProbe:
            failureThreshold: 3
            periodSeconds: 1
            successThreshold: 1
            tcpSocket:
              port: http
            timeoutSeconds: 1
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 10m
              memory: 16Mi
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /etc/shop
            name: conf
          - mountPath: /scratch
            name: scratch
        dnsPolicy: ClusterFirst
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
        volumes:
        - configMap:
            defaultMode: 420
            name: settings
          name: conf
        - emptyDir: {}
          name: scratch
  status:
    availableReplicas: 2
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      lastUpdateTime: "2027-01-02T04:59:09Z"
      message: Deployment has minimum availability.
      reason: MinimumReplicasAvailable
      status: "True"
      type: Available
    - lastTransitionTime: "2027-01-02T04:59:08Z"
      lastUpdateTime: "2027-01-02T04:59:15Z"
      message: ReplicaSet "front-qc2chvw6g4" has successfully progressed.
      reason: NewReplicaSetAvailable
      status: "True"
      type: Progressing
    observedGeneration: 3
    readyReplicas: 2
    replicas: 2
    terminatingReplicas: 0
    updatedReplicas: 2
- apiVersion: apps/v1
  kind: ReplicaSet
  metadata:
    annotations:
      deployment.kubernetes.io/desired-replicas: "1"
      deployment.kubernetes.io/max-replicas: "1"
      deployment.kubernetes.io/revision: "1"
    creationTimestamp: "2027-01-02T04:59:20Z"
    generation: 1
    labels:
      compose-network.orchestra.dev/notes_default: "true"
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
      orchestra.dev/config-hash: 7e0d42e10a
      pod-template-hash: 9jq6szb5xf
    name: web-9jq6szb5xf
    namespace: notes
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: Deployment
      name: web
      uid: 85d64ad5-a434-4062-952b-01da9fb7c0fe
    resourceVersion: "519"
    uid: 43366607-1f42-4007-915e-904f025d4aa1
  spec:
    replicas: 1
    selector:
      matchLabels:
        orchestra.dev/compose-project: notes
        orchestra.dev/compose-service: web
        pod-template-hash: 9jq6szb5xf
    template:
      metadata:
        annotations:
          orchestra.dev/compose-containers: '{"web": {"image": "box:1", "service": "web"}}'
          orchestra.dev/depends-on: '[{"kind": "StatefulSet", "name": "store", "condition": "started", "required": true}]'
          orchestra.dev/docker-options: '{"web":{"populate":["pages"]}}'
        labels:
          compose-network.orchestra.dev/notes_default: "true"
          orchestra.dev/compose-project: notes
          orchestra.dev/compose-service: web
          orchestra.dev/config-hash: 7e0d42e10a
          pod-template-hash: 9jq6szb5xf
      spec:
        automountServiceAccountToken: false
        containers:
        - args:
          - python3
          - -m
          - http.server
          - "8000"
          - --directory
          - /pages
          image: box:1
          imagePullPolicy: IfNotPresent
          name: web
          ports:
          - containerPort: 8000
            protocol: TCP
          securityContext:
            seccompProfile:
              type: RuntimeDefault
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /pages
            name: pages
            readOnly: true
        dnsConfig:
          searches:
          - network-notes-default.svc.cluster.local
        dnsPolicy: ClusterFirst
        enableServiceLinks: false
        restartPolicy: Always
        schedulerName: default-scheduler
        schedulingGates:
        - name: orchestra.dev/start-order
        securityContext: {}
        terminationGracePeriodSeconds: 1
        volumes:
        - name: pages
          persistentVolumeClaim:
            claimName: pages
  status:
    availableReplicas: 1
    fullyLabeledReplicas: 1
    observedGeneration: 1
    readyReplicas: 1
    replicas: 1
    terminatingReplicas: 0
- apiVersion: apps/v1
  kind: ReplicaSet
  metadata:
    annotations:
      deployment.kubernetes.io/desired-replicas: "2"
      deployment.kubernetes.io/max-replicas: "3"
      deployment.kubernetes.io/revision: "2"
      kubernetes.io/change-cause: change 2
    creationTimestamp: "2027-01-02T04:59:12Z"
    generation: 4
    labels:
      app: front
      pod-template-hash: d99nkgxjgv
    name: front-d99nkgxjgv
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: Deployment
      name: front
      uid: 096a3715-690f-411f-b8ea-02ba06d9f24a
    resourceVersion: "421"
    uid: 79a06518-69fc-4f68-ac87-f7bc3420d5f7
  spec:
    replicas: 0
    selector:
      matchLabels:
        app: front
        pod-template-hash: d99nkgxjgv
    template:
      metadata:
        labels:
          app: front
          pod-template-hash: d99nkgxjgv
      spec:
        containers:
        - command:
          - python3
          - -m
          - http.server
          - $(PORT)
          - --bind
          - $(HOST)
          env:
          - name: VERSION
            value: "2"
          - name: DOOR
            valueFrom:
              secretKeyRef:
                key: password
                name: door
          name: web
          ports:
          - containerPort: 8080
            name: http
            protocol: TCP
          readinessProbe:
            failureThreshold: 3
            periodSeconds: 1
            successThreshold: 1
            tcpSocket:
              port: http
            timeoutSeconds: 1
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 10m
              memory: 16Mi
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /etc/shop
            name: conf
          - mountPath: /scratch
            name: scratch
        dnsPolicy: ClusterFirst
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
        volumes:
        - configMap:
            defaultMode: 420
            name: settings
          name: conf
        - emptyDir: {}
          name: scratch
  status:
    observedGeneration: 4
    replicas: 0
    terminatingReplicas: 0
- apiVersion: apps/v1
  kind: ReplicaSet
  metadata:
    annotations:
      deployment.kubernetes.io/desired-replicas: "2"
      deployment.kubernetes.io/max-replicas: "3"
      deployment.kubernetes.io/revision: "1"
      kubernetes.io/change-cause: first
    creationTimestamp: "2027-01-02T04:59:08Z"
    generation: 3
    labels:
      app: front
      pod-template-hash: k8mgzrxrcj
    name: front-k8mgzrxrcj
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: Deployment
      name: front
      uid: 096a3715-690f-411f-b8ea-02ba06d9f24a
    resourceVersion: "351"
    uid: ef7be418-d024-4292-a5e3-f8d8a9b10749
  spec:
    replicas: 0
    selector:
      matchLabels:
        app: front
        pod-template-hash: k8mgzrxrcj
    template:
      metadata:
        labels:
          app: front
          pod-template-hash: k8mgzrxrcj
      spec:
        containers:
        - command:
          - python3
          - -m
          - http.server
          - $(PORT)
          - --bind
          - $(HOST)
          env:
          - name: VERSION
            value: "1"
          - name: DOOR
            valueFrom:
              secretKeyRef:
                key: password
                name: door
          name: web
          ports:
          - containerPort: 8080
            name: http
            protocol: TCP
          readinessProbe:
            failureThreshold: 3
            periodSeconds: 1
            successThreshold: 1
            tcpSocket:
              port: http
            timeoutSeconds: 1
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 10m
              memory: 16Mi
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /etc/shop
            name: conf
          - mountPath: /scratch
            name: scratch
        dnsPolicy: ClusterFirst
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
        volumes:
        - configMap:
            defaultMode: 420
            name: settings
          name: conf
        - emptyDir: {}
          name: scratch
  status:
    observedGeneration: 3
    replicas: 0
    terminatingReplicas: 0
- apiVersion: apps/v1
  kind: ReplicaSet
  metadata:
    annotations:
      deployment.kubernetes.io/desired-replicas: "2"
      deployment.kubernetes.io/max-replicas: "3"
      deployment.kubernetes.io/revision: "3"
      kubernetes.io/change-cause: change 3
    creationTimestamp: "2027-01-02T04:59:14Z"
    generation: 2
    labels:
      app: front
      pod-template-hash: qc2chvw6g4
    name: front-qc2chvw6g4
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: Deployment
      name: front
      uid: 096a3715-690f-411f-b8ea-02ba06d9f24a
    resourceVersion: "406"
    uid: 7862b77b-b71d-44cc-99c3-d812101ad040
  spec:
    replicas: 2
    selector:
      matchLabels:
        app: front
        pod-template-hash: qc2chvw6g4
    template:
      metadata:
        labels:
          app: front
          pod-template-hash: qc2chvw6g4
      spec:
        containers:
        - command:
          - python3
          - -m
          - http.server
          - $(PORT)
          - --bind
          - $(HOST)
          env:
          - name: VERSION
            value: "3"
          - name: DOOR
            valueFrom:
              secretKeyRef:
                key: password
                name: door
          name: web
          ports:
          - containerPort: 8080
            name: http
            protocol: TCP
          readinessProbe:
            failureThreshold: 3
            periodSeconds: 1
            successThreshold: 1
            tcpSocket:
              port: http
            timeoutSeconds: 1
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 10m
              memory: 16Mi
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /etc/shop
            name: conf
          - mountPath: /scratch
            name: scratch
        dnsPolicy: ClusterFirst
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
        volumes:
        - configMap:
            defaultMode: 420
            name: settings
          name: conf
        - emptyDir: {}
          name: scratch
  status:
    availableReplicas: 2
    fullyLabeledReplicas: 2
    observedGeneration: 2
    readyReplicas: 2
    replicas: 2
    terminatingReplicas: 0
- apiVersion: v1
  kind: ReplicationController
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"ReplicationController","metadata":{"annotations":{},"name":"ticker","namespace":"shop"},"spec":{"replicas":1,"selector":{"app":"ticker"},"template":{"metadata":{"labels":{"app":"ticker"}},"spec":{"containers":[{"command":["sleep","infinity"],"name":"t"}],"terminationGracePeriodSeconds":1}}}}
    creationTimestamp: "2027-01-02T04:59:08Z"
    generation: 1
    labels:
      app: ticker
    name: ticker
    namespace: shop
    resourceVersion: "194"
    uid: 63910206-e26b-473b-9d89-13150fefc0f2
  spec:
    replicas: 1
    selector:
      app: ticker
    template:
      metadata:
        labels:
          app: ticker
      spec:
        containers:
        - command:
          - sleep
          - "infinity"
          name: t
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
        dnsPolicy: ClusterFirst
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
  status:
    availableReplicas: 1
    fullyLabeledReplicas: 1
    observedGeneration: 1
    readyReplicas: 1
    replicas: 1
- apiVersion: apps/v1
  kind: StatefulSet
  metadata:
    creationTimestamp: "2027-01-02T04:59:20Z"
    generation: 1
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: store
    name: store
    namespace: notes
    resourceVersion: "505"
    uid: 2e0f110b-d3fe-4b27-8575-35cca15b4c49
  spec:
    persistentVolumeClaimRetentionPolicy:
      whenDeleted: Retain
      whenScaled: Retain
    podManagementPolicy: Parallel
    replicas: 1
    revisionHistoryLimit: 10
    selector:
      matchLabels:
        orchestra.dev/compose-project: notes
        orchestra.dev/compose-service: store
    serviceName: store
    template:
      metadata:
        annotations:
          orchestra.dev/compose-containers: '{"store": {"image": "box:1", "service": "store"}}'
          orchestra.dev/docker-options: '{"store":{"populate":["pages","uploads"]}}'
          orchestra.dev/exclusive: "true"
        labels:
          compose-network.orchestra.dev/notes_default: "true"
          orchestra.dev/compose-project: notes
          orchestra.dev/compose-service: store
          orchestra.dev/config-hash: 5c3d617885
      spec:
        automountServiceAccountToken: false
        containers:
        - args:
          - sleep
          - "infinity"
          envFrom:
          - secretRef:
              name: store-env-6a90984224
          image: box:1
          imagePullPolicy: IfNotPresent
          name: store
          securityContext:
            seccompProfile:
              type: RuntimeDefault
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /pages
            name: pages
          - mountPath: /uploads
            name: uploads
        dnsConfig:
          searches:
          - network-notes-default.svc.cluster.local
        dnsPolicy: ClusterFirst
        enableServiceLinks: false
        restartPolicy: Always
        schedulerName: default-scheduler
        schedulingGates:
        - name: orchestra.dev/start-order
        securityContext: {}
        terminationGracePeriodSeconds: 1
        volumes:
        - name: pages
          persistentVolumeClaim:
            claimName: pages
        - name: uploads
          persistentVolumeClaim:
            claimName: uploads
    updateStrategy:
      rollingUpdate:
        maxUnavailable: 100%
        partition: 0
      type: RollingUpdate
  status:
    availableReplicas: 1
    currentReplicas: 1
    currentRevision: store-5p97x4xv69
    observedGeneration: 1
    readyReplicas: 1
    replicas: 1
    updateRevision: store-5p97x4xv69
    updatedReplicas: 1
- apiVersion: apps/v1
  kind: StatefulSet
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apps/v1","kind":"StatefulSet","metadata":{"annotations":{},"name":"db","namespace":"shop"},"spec":{"replicas":1,"selector":{"matchLabels":{"app":"db"}},"serviceName":"db","template":{"metadata":{"labels":{"app":"db"}},"spec":{"containers":[{"command":["sh","run"],"image":"box:1","name":"db","volumeMounts":[{"mountPath":"/data","name":"data"}]}],"terminationGracePeriodSeconds":1}},"volumeClaimTemplates":[{"metadata":{"name":"data"},"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Mi"}}}}]}}
    creationTimestamp: "2027-01-02T04:59:08Z"
    generation: 1
    name: db
    namespace: shop
    resourceVersion: "263"
    uid: 8fafbbaf-b512-4918-94fe-6fcc0617e9b4
  spec:
    persistentVolumeClaimRetentionPolicy:
      whenDeleted: Retain
      whenScaled: Retain
    podManagementPolicy: OrderedReady
    replicas: 1
    revisionHistoryLimit: 10
    selector:
      matchLabels:
        app: db
    serviceName: db
    template:
      metadata:
        labels:
          app: db
      spec:
        containers:
        - command:
          - sh
          - run
          image: box:1
          imagePullPolicy: IfNotPresent
          name: db
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
          volumeMounts:
          - mountPath: /data
            name: data
        dnsPolicy: ClusterFirst
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
    updateStrategy:
      rollingUpdate:
        partition: 0
      type: RollingUpdate
    volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
        - ReadWriteOnce
        resources:
          requests:
            storage: 1Mi
        volumeMode: Filesystem
      status:
        phase: Pending
  status:
    availableReplicas: 1
    currentReplicas: 1
    currentRevision: db-zdsclbpkxn
    observedGeneration: 1
    readyReplicas: 1
    replicas: 1
    updateRevision: db-zdsclbpkxn
    updatedReplicas: 1
- apiVersion: apps/v1
  kind: DaemonSet
  metadata:
    annotations:
      deprecated.daemonset.template.generation: "1"
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apps/v1","kind":"DaemonSet","metadata":{"annotations":{},"name":"each","namespace":"shop"},"spec":{"selector":{"matchLabels":{"app":"each"}},"template":{"metadata":{"labels":{"app":"each"}},"spec":{"containers":[{"command":["sleep","infinity"],"name":"c"}],"terminationGracePeriodSeconds":1}}}}
    creationTimestamp: "2027-01-02T04:59:09Z"
    generation: 1
    name: each
    namespace: shop
    resourceVersion: "235"
    uid: f4d69263-b906-4ae4-8e3c-08dabf8f0988
  spec:
    revisionHistoryLimit: 10
    selector:
      matchLabels:
        app: each
    template:
      metadata:
        labels:
          app: each
      spec:
        containers:
        - command:
          - sleep
          - "infinity"
          name: c
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
        dnsPolicy: ClusterFirst
        restartPolicy: Always
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 1
    updateStrategy:
      rollingUpdate:
        maxSurge: 0
        maxUnavailable: 1
      type: RollingUpdate
  status:
    currentNumberScheduled: 1
    desiredNumberScheduled: 1
    numberAvailable: 1
    numberMisscheduled: 0
    numberReady: 1
    observedGeneration: 1
    updatedNumberScheduled: 1
- apiVersion: apps/v1
  data:
    spec:
      template:
        $patch: replace
        metadata:
          annotations:
            orchestra.dev/compose-containers: '{"store": {"image": "box:1", "service": "store"}}'
            orchestra.dev/docker-options: '{"store":{"populate":["pages","uploads"]}}'
            orchestra.dev/exclusive: "true"
          labels:
            compose-network.orchestra.dev/notes_default: "true"
            orchestra.dev/compose-project: notes
            orchestra.dev/compose-service: store
            orchestra.dev/config-hash: 5c3d617885
        spec:
          automountServiceAccountToken: false
          containers:
          - args:
            - sleep
            - "infinity"
            envFrom:
            - secretRef:
                name: store-env-6a90984224
            image: box:1
            imagePullPolicy: IfNotPresent
            name: store
            resources: {}
            securityContext:
              seccompProfile:
                type: RuntimeDefault
            terminationMessagePath: /dev/termination-log
            terminationMessagePolicy: File
            volumeMounts:
            - mountPath: /pages
              name: pages
            - mountPath: /uploads
              name: uploads
          dnsConfig:
            searches:
            - network-notes-default.svc.cluster.local
          dnsPolicy: ClusterFirst
          enableServiceLinks: false
          restartPolicy: Always
          schedulerName: default-scheduler
          schedulingGates:
          - name: orchestra.dev/start-order
          securityContext: {}
          terminationGracePeriodSeconds: 1
          volumes:
          - name: pages
            persistentVolumeClaim:
              claimName: pages
          - name: uploads
            persistentVolumeClaim:
              claimName: uploads
  kind: ControllerRevision
  metadata:
    creationTimestamp: "2027-01-02T04:59:20Z"
    labels:
      compose-network.orchestra.dev/notes_default: "true"
      controller-revision-hash: 5p97x4xv69
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: store
      orchestra.dev/config-hash: 5c3d617885
    name: store-5p97x4xv69
    namespace: notes
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: StatefulSet
      name: store
      uid: 2e0f110b-d3fe-4b27-8575-35cca15b4c49
    resourceVersion: "477"
    uid: 74f00353-5f77-4040-a96f-06e4c53578e0
  revision: 1
- apiVersion: apps/v1
  data:
    spec:
      template:
        $patch: replace
        metadata:
          labels:
            app: db
        spec:
          containers:
          - command:
            - sh
            - run
            image: box:1
            imagePullPolicy: IfNotPresent
            name: db
            resources: {}
            terminationMessagePath: /dev/termination-log
            terminationMessagePolicy: File
            volumeMounts:
            - mountPath: /data
              name: data
          dnsPolicy: ClusterFirst
          restartPolicy: Always
          schedulerName: default-scheduler
          securityContext: {}
          terminationGracePeriodSeconds: 1
  kind: ControllerRevision
  metadata:
    creationTimestamp: "2027-01-02T04:59:08Z"
    labels:
      app: db
      controller-revision-hash: zdsclbpkxn
    name: db-zdsclbpkxn
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: StatefulSet
      name: db
      uid: 8fafbbaf-b512-4918-94fe-6fcc0617e9b4
    resourceVersion: "185"
    uid: f6915fa1-7817-460c-ba86-fcdc2e6a37e0
  revision: 1
- apiVersion: apps/v1
  data:
    spec:
      template:
        $patch: replace
        metadata:
          labels:
            app: each
        spec:
          containers:
          - command:
            - sleep
            - "infinity"
            name: c
            resources: {}
            terminationMessagePath: /dev/termination-log
            terminationMessagePolicy: File
          dnsPolicy: ClusterFirst
          restartPolicy: Always
          schedulerName: default-scheduler
          securityContext: {}
          terminationGracePeriodSeconds: 1
  kind: ControllerRevision
  metadata:
    creationTimestamp: "2027-01-02T04:59:09Z"
    labels:
      app: each
      controller-revision-hash: l948bp6nr5
    name: each-l948bp6nr5
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: DaemonSet
      name: each
      uid: f4d69263-b906-4ae4-8e3c-08dabf8f0988
    resourceVersion: "212"
    uid: ad662dd6-b5ed-4a55-98aa-b54d59eb458c
  revision: 1
- apiVersion: batch/v1
  kind: Job
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"batch/v1","kind":"Job","metadata":{"annotations":{},"name":"twice","namespace":"shop"},"spec":{"completions":2,"template":{"spec":{"containers":[{"command":["true"],"name":"c"}],"restartPolicy":"Never"}}}}
    creationTimestamp: "2027-01-02T04:59:09Z"
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
      batch.kubernetes.io/job-name: twice
      controller-uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
      job-name: twice
    name: twice
    namespace: shop
    resourceVersion: "255"
    uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
  spec:
    backoffLimit: 6
    completionMode: NonIndexed
    completions: 2
    manualSelector: false
    parallelism: 1
    podReplacementPolicy: TerminatingOrFailed
    selector:
      matchLabels:
        batch.kubernetes.io/controller-uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
    suspend: false
    template:
      metadata:
        labels:
          batch.kubernetes.io/controller-uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
          batch.kubernetes.io/job-name: twice
          controller-uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
          job-name: twice
      spec:
        containers:
        - command:
          - "true"
          name: c
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: File
        dnsPolicy: ClusterFirst
        restartPolicy: Never
        schedulerName: default-scheduler
        securityContext: {}
        terminationGracePeriodSeconds: 30
  status:
    completionTime: "2027-01-02T04:59:10Z"
    conditions:
    - lastProbeTime: "2027-01-02T04:59:09Z"
      lastTransitionTime: "2027-01-02T04:59:09Z"
      message: Reached expected number of succeeded pods
      reason: CompletionsReached
      status: "True"
      type: SuccessCriteriaMet
    - lastProbeTime: "2027-01-02T04:59:10Z"
      lastTransitionTime: "2027-01-02T04:59:10Z"
      message: Reached expected number of succeeded pods
      reason: CompletionsReached
      status: "True"
      type: Complete
    ready: 0
    startTime: "2027-01-02T04:59:09Z"
    succeeded: 2
    terminating: 0
    uncountedTerminatedPods: {}
- apiVersion: batch/v1
  kind: CronJob
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"batch/v1","kind":"CronJob","metadata":{"annotations":{},"name":"yearly","namespace":"shop"},"spec":{"jobTemplate":{"spec":{"template":{"spec":{"containers":[{"command":["true"],"name":"c"}],"restartPolicy":"Never"}}}},"schedule":"7 3 29 2 *","suspend":true,"timeZone":"Europe/Berlin"}}
    creationTimestamp: "2027-01-02T04:59:09Z"
    generation: 1
    name: yearly
    namespace: shop
    resourceVersion: "189"
    uid: be973854-d33d-43a4-8ce0-90096b7cb84d
  spec:
    concurrencyPolicy: Allow
    failedJobsHistoryLimit: 1
    jobTemplate:
      spec:
        template:
          spec:
            containers:
            - command:
              - "true"
              name: c
              terminationMessagePath: /dev/termination-log
              terminationMessagePolicy: File
            dnsPolicy: ClusterFirst
            restartPolicy: Never
            schedulerName: default-scheduler
            securityContext: {}
            terminationGracePeriodSeconds: 30
    schedule: 7 3 29 2 *
    successfulJobsHistoryLimit: 3
    suspend: true
    timeZone: Europe/Berlin
  status: {}
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      kubernetes.io/config.hash: proxy5b0ed45167e9ae214142774d070
      kubernetes.io/config.mirror: proxy5b0ed45167e9ae214142774d070
      kubernetes.io/config.source: file
      orchestra.dev/haproxy-version: "2.6"
    creationTimestamp: "2027-01-02T04:59:11Z"
    generation: 1
    labels:
      app.kubernetes.io/name: orchestra-proxy
    name: orchestra-proxy-n1
    namespace: kube-system
    resourceVersion: "280"
    uid: be2f397d-0836-47bd-a1ce-928a76374ab1
  spec:
    automountServiceAccountToken: false
    containers:
    - command:
      - /usr/sbin/haproxy
      - -W
      - -db
      - -C
      - /srv/cluster/n1/proxy/state/current
      - -S
      - unix@../sockets/master,mode,600
      - -f
      - haproxy.cfg
      lifecycle:
        stopSignal: SIGUSR1
      name: haproxy
      resources:
        requests:
          cpu: 100m
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          add:
          - NET_BIND_SERVICE
          drop:
          - ALL
        readOnlyRootFilesystem: true
        runAsGroup: 65525
        runAsUser: 65525
        seccompProfile:
          type: RuntimeDefault
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /srv/cluster/n1/proxy/state
        name: state
      - mountPath: /srv/cluster/n1/proxy/state-spool
        name: spool
      workingDir: /srv/cluster/n1/proxy/state
    dnsPolicy: ClusterFirst
    enableServiceLinks: false
    hostNetwork: true
    nodeName: n1
    os:
      name: linux
    preemptionPolicy: PreemptLowerPriority
    priority: 2000001000
    priorityClassName: system-node-critical
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    terminationGracePeriodSeconds: 30
    tolerations:
    - operator: Exists
    volumes:
    - emptyDir:
        medium: Memory
      name: state
    - emptyDir: {}
      name: spool
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:11Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-02T04:59:11Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-02T04:59:11Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-02T04:59:11Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-02T04:59:11Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - allocatedResources:
        cpu: 100m
      containerID: orchestra://proxy5b0ed45167e9ae214142774d070/haproxy/1
      image: ""
      imageID: ""
      name: haproxy
      ready: true
      resources:
        requests:
          cpu: 100m
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-02T04:59:11Z"
      stopSignal: SIGUSR1
      user:
        linux:
          gid: 65525
          supplementalGroups:
          - 65525
          uid: 65525
      volumeMounts:
      - mountPath: /srv/cluster/n1/proxy/state
        name: state
      - mountPath: /srv/cluster/n1/proxy/state-spool
        name: spool
    hostIP: 192.168.84.11
    hostIPs:
    - ip: 192.168.84.11
    observedGeneration: 1
    phase: Running
    podIP: 192.168.84.11
    podIPs:
    - ip: 192.168.84.11
    qosClass: Burstable
    startTime: "2027-01-02T04:59:11Z"
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      orchestra.dev/at-most-one: pinned
      orchestra.dev/compose-containers: '{"store": {"image": "box:1", "service": "store"}}'
      orchestra.dev/docker-options: '{"store":{"populate":["pages","uploads"]}}'
      orchestra.dev/exclusive: "true"
    creationTimestamp: "2027-01-02T04:59:20Z"
    generateName: store-
    generation: 2
    labels:
      apps.kubernetes.io/pod-index: "0"
      compose-network.orchestra.dev/notes_default: "true"
      controller-revision-hash: store-5p97x4xv69
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: store
      orchestra.dev/config-hash: 5c3d617885
      statefulset.kubernetes.io/pod-name: store-0
    name: store-0
    namespace: notes
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: StatefulSet
      name: store
      uid: 2e0f110b-d3fe-4b27-8575-35cca15b4c49
    resourceVersion: "503"
    uid: 51fd8e7e-0ef5-42be-8e01-1dd909c6a64c
  spec:
    automountServiceAccountToken: false
    containers:
    - args:
      - sleep
      - "infinity"
      envFrom:
      - secretRef:
          name: store-env-6a90984224
      image: box:1
      imagePullPolicy: IfNotPresent
      name: store
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /pages
        name: pages
      - mountPath: /uploads
        name: uploads
    dnsConfig:
      searches:
      - network-notes-default.svc.cluster.local
    dnsPolicy: ClusterFirst
    enableServiceLinks: false
    hostname: store-0
    nodeName: n1
    preemptionPolicy: PreemptLowerPriority
    priority: 0
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    serviceAccount: default
    serviceAccountName: default
    subdomain: store
    terminationGracePeriodSeconds: 1
    tolerations:
    - effect: NoExecute
      key: node.kubernetes.io/not-ready
      operator: Exists
      tolerationSeconds: 300
    - effect: NoExecute
      key: node.kubernetes.io/unreachable
      operator: Exists
      tolerationSeconds: 300
    volumes:
    - name: pages
      persistentVolumeClaim:
        claimName: pages
    - name: uploads
      persistentVolumeClaim:
        claimName: uploads
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:20Z"
      observedGeneration: 2
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-02T04:59:20Z"
      observedGeneration: 2
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-02T04:59:21Z"
      observedGeneration: 2
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-02T04:59:21Z"
      observedGeneration: 2
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-02T04:59:21Z"
      observedGeneration: 2
      reason: NoHealthCheck
      status: "True"
      type: health.orchestra.dev/store
    - lastTransitionTime: "2027-01-02T04:59:20Z"
      observedGeneration: 2
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://51fd8e7e-0ef5-42be-8e01-1dd909c6a64c/store/1
      image: box:1
      imageID: box@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
      name: store
      ready: true
      resources: {}
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-02T04:59:21Z"
      user:
        linux:
          gid: 0
          supplementalGroups:
          - 0
          uid: 0
      volumeMounts:
      - mountPath: /pages
        name: pages
      - mountPath: /uploads
        name: uploads
    hostIP: 192.168.84.11
    hostIPs:
    - ip: 192.168.84.11
    observedGeneration: 2
    phase: Running
    podIP: 10.244.0.14
    podIPs:
    - ip: 10.244.0.14
    qosClass: BestEffort
    startTime: "2027-01-02T04:59:20Z"
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      orchestra.dev/compose-containers: '{"web": {"image": "box:1", "service": "web"}}'
      orchestra.dev/depends-on: '[{"kind": "StatefulSet", "name": "store", "condition": "started", "required": true}]'
      orchestra.dev/docker-options: '{"web":{"populate":["pages"]}}'
    creationTimestamp: "2027-01-02T04:59:20Z"
    generateName: web-9jq6szb5xf-
    generation: 2
    labels:
      compose-network.orchestra.dev/notes_default: "true"
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
      orchestra.dev/config-hash: 7e0d42e10a
      pod-template-hash: 9jq6szb5xf
    name: web-9jq6szb5xf-76bmd
    namespace: notes
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicaSet
      name: web-9jq6szb5xf
      uid: 43366607-1f42-4007-915e-904f025d4aa1
    resourceVersion: "517"
    uid: f3dd8597-2653-4798-9b7a-38dfcd72d435
  spec:
    automountServiceAccountToken: false
    containers:
    - args:
      - python3
      - -m
      - http.server
      - "8000"
      - --directory
      - /pages
      image: box:1
      imagePullPolicy: IfNotPresent
      name: web
      ports:
      - containerPort: 8000
        protocol: TCP
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /pages
        name: pages
        readOnly: true
    dnsConfig:
      searches:
      - network-notes-default.svc.cluster.local
    dnsPolicy: ClusterFirst
    enableServiceLinks: false
    nodeName: n1
    preemptionPolicy: PreemptLowerPriority
    priority: 0
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    serviceAccount: default
    serviceAccountName: default
    terminationGracePeriodSeconds: 1
    tolerations:
    - effect: NoExecute
      key: node.kubernetes.io/not-ready
      operator: Exists
      tolerationSeconds: 300
    - effect: NoExecute
      key: node.kubernetes.io/unreachable
      operator: Exists
      tolerationSeconds: 300
    volumes:
    - name: pages
      persistentVolumeClaim:
        claimName: pages
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:21Z"
      observedGeneration: 2
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-02T04:59:21Z"
      observedGeneration: 2
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-02T04:59:21Z"
      observedGeneration: 2
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-02T04:59:21Z"
      observedGeneration: 2
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-02T04:59:21Z"
      observedGeneration: 2
      reason: NoHealthCheck
      status: "True"
      type: health.orchestra.dev/web
    - lastTransitionTime: "2027-01-02T04:59:21Z"
      observedGeneration: 2
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://f3dd8597-2653-4798-9b7a-38dfcd72d435/web/1
      image: box:1
      imageID: box@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
      name: web
      ports:
      - containerPort: 8000
        hostIP: 10.244.0.15
        hostPort: 8000
        protocol: TCP
      ready: true
      resources: {}
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-02T04:59:21Z"
      user:
        linux:
          gid: 0
          supplementalGroups:
          - 0
          uid: 0
      volumeMounts:
      - mountPath: /pages
        name: pages
        readOnly: true
        recursiveReadOnly: Disabled
    hostIP: 192.168.84.11
    hostIPs:
    - ip: 192.168.84.11
    observedGeneration: 2
    phase: Running
    podIP: 10.244.0.15
    podIPs:
    - ip: 10.244.0.15
    qosClass: BestEffort
    startTime: "2027-01-02T04:59:21Z"
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      orchestra.dev/at-most-one: pinned
    creationTimestamp: "2027-01-02T04:59:09Z"
    generateName: db-
    generation: 1
    labels:
      app: db
      apps.kubernetes.io/pod-index: "0"
      controller-revision-hash: db-zdsclbpkxn
      statefulset.kubernetes.io/pod-name: db-0
    name: db-0
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: StatefulSet
      name: db
      uid: 8fafbbaf-b512-4918-94fe-6fcc0617e9b4
    resourceVersion: "260"
    uid: cbab0a9c-e794-41a4-8936-89f074f367e1
  spec:
    containers:
    - command:
      - sh
      - run
      image: box:1
      imagePullPolicy: IfNotPresent
      name: db
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /data
        name: data
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-m62n6
        readOnly: true
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    hostname: db-0
    nodeName: n1
    preemptionPolicy: PreemptLowerPriority
    priority: 0
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    serviceAccount: default
    serviceAccountName: default
    subdomain: db
    terminationGracePeriodSeconds: 1
    tolerations:
    - effect: NoExecute
      key: node.kubernetes.io/not-ready
      operator: Exists
      tolerationSeconds: 300
    - effect: NoExecute
      key: node.kubernetes.io/unreachable
      operator: Exists
      tolerationSeconds: 300
    volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-db-0
    - name: kube-api-access-m62n6
      projected:
        defaultMode: 420
        sources:
        - serviceAccountToken:
            expirationSeconds: 3607
            path: token
        - configMap:
            items:
            - key: ca.crt
              path: ca.crt
            name: kube-root-ca.crt
        - downwardAPI:
            items:
            - fieldRef:
                apiVersion: v1
                fieldPath: metadata.namespace
              path: namespace
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-02T04:59:10Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-02T04:59:10Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://cbab0a9c-e794-41a4-8936-89f074f367e1/db/1
      image: box:1
      imageID: box@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
      name: db
      ready: true
      resources: {}
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-02T04:59:10Z"
      user:
        linux:
          gid: 0
          supplementalGroups:
          - 0
          uid: 0
      volumeMounts:
      - mountPath: /data
        name: data
    hostIP: 192.168.84.11
    hostIPs:
    - ip: 192.168.84.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.8
    podIPs:
    - ip: 10.244.0.8
    qosClass: BestEffort
    startTime: "2027-01-02T04:59:09Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-02T04:59:09Z"
    generateName: each-
    generation: 1
    labels:
      app: each
      controller-revision-hash: l948bp6nr5
      pod-template-generation: "1"
    name: each-5hcrz
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: DaemonSet
      name: each
      uid: f4d69263-b906-4ae4-8e3c-08dabf8f0988
    resourceVersion: "230"
    uid: 69a011a3-dd0d-4cc0-868a-ffc51b808109
  spec:
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
          - matchFields:
            - key: metadata.name
              operator: In
              values:
              - n1
    containers:
    - command:
      - sleep
      - "infinity"
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-fdqcq
        readOnly: true
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    preemptionPolicy: PreemptLowerPriority
    priority: 0
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    serviceAccount: default
    serviceAccountName: default
    terminationGracePeriodSeconds: 1
    tolerations:
    - effect: NoExecute
      key: node.kubernetes.io/not-ready
      operator: Exists
    - effect: NoExecute
      key: node.kubernetes.io/unreachable
      operator: Exists
    - effect: NoSchedule
      key: node.kubernetes.io/unschedulable
      operator: Exists
    - effect: NoSchedule
      key: node.kubernetes.io/memory-pressure
      operator: Exists
    - effect: NoSchedule
      key: node.kubernetes.io/disk-pressure
      operator: Exists
    - effect: NoSchedule
      key: node.kubernetes.io/pid-pressure
      operator: Exists
    volumes:
    - name: kube-api-access-fdqcq
      projected:
        defaultMode: 420
        sources:
        - serviceAccountToken:
            expirationSeconds: 3607
            path: token
        - configMap:
            items:
            - key: ca.crt
              path: ca.crt
            name: kube-root-ca.crt
        - downwardAPI:
            items:
            - fieldRef:
                apiVersion: v1
                fieldPath: metadata.namespace
              path: namespace
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://69a011a3-dd0d-4cc0-868a-ffc51b808109/c/1
      image: ""
      imageID: ""
      name: c
      ready: true
      resources: {}
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-02T04:59:09Z"
      user:
        linux:
          gid: 0
          supplementalGroups:
          - 0
          uid: 0
    hostIP: 192.168.84.11
    hostIPs:
    - ip: 192.168.84.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.7
    podIPs:
    - ip: 10.244.0.7
    qosClass: BestEffort
    startTime: "2027-01-02T04:59:09Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-02T04:59:14Z"
    generateName: front-qc2chvw6g4-
    generation: 1
    labels:
      app: front
      pod-template-hash: qc2chvw6g4
    name: front-qc2chvw6g4-46qph
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicaSet
      name: front-qc2chvw6g4
      uid: 7862b77b-b71d-44cc-99c3-d812101ad040
    resourceVersion: "372"
    uid: b6a44f17-5f1d-490c-9b16-c5346a8085ba
  spec:
    containers:
    - command:
      - python3
      - -m
      - http.server
      - $(PORT)
      - --bind
      - $(HOST)
      env:
      - name: VERSION
        value: "3"
      - name: DOOR
        valueFrom:
          secretKeyRef:
            key: password
            name: door
      name: web
      ports:
      - containerPort: 8080
        name: http
        protocol: TCP
      readinessProbe:
        failureThreshold: 3
        periodSeconds: 1
        successThreshold: 1
        tcpSocket:
          port: http
        timeoutSeconds: 1
      resources:
        limits:
          memory: 128Mi
        requests:
          cpu: 10m
          memory: 16Mi
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /etc/shop
        name: conf
      - mountPath: /scratch
        name: scratch
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-zh8ft
        readOnly: true
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    preemptionPolicy: PreemptLowerPriority
    priority: 0
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    serviceAccount: default
    serviceAccountName: default
    terminationGracePeriodSeconds: 1
    tolerations:
    - effect: NoExecute
      key: node.kubernetes.io/not-ready
      operator: Exists
      tolerationSeconds: 300
    - effect: NoExecute
      key: node.kubernetes.io/unreachable
      operator: Exists
      tolerationSeconds: 300
    volumes:
    - configMap:
        defaultMode: 420
        name: settings
      name: conf
    - emptyDir: {}
      name: scratch
    - name: kube-api-access-zh8ft
      projected:
        defaultMode: 420
        sources:
        - serviceAccountToken:
            expirationSeconds: 3607
            path: token
        - configMap:
            items:
            - key: ca.crt
              path: ca.crt
            name: kube-root-ca.crt
        - downwardAPI:
            items:
            - fieldRef:
                apiVersion: v1
                fieldPath: metadata.namespace
              path: namespace
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:14Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-02T04:59:14Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-02T04:59:14Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-02T04:59:14Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-02T04:59:14Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - allocatedResources:
        cpu: 10m
        memory: 16Mi
      containerID: orchestra://b6a44f17-5f1d-490c-9b16-c5346a8085ba/web/1
      image: ""
      imageID: ""
      name: web
      ports:
      - containerPort: 8080
        hostIP: 10.244.0.12
        hostPort: 8080
        name: http
        protocol: TCP
      ready: true
      resources:
        limits:
          memory: 128Mi
        requests:
          cpu: 10m
          memory: 16Mi
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-02T04:59:14Z"
      user:
        linux:
          gid: 0
          supplementalGroups:
          - 0
          uid: 0
      volumeMounts:
      - mountPath: /etc/shop
        name: conf
      - mountPath: /scratch
        name: scratch
    hostIP: 192.168.84.11
    hostIPs:
    - ip: 192.168.84.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.12
    podIPs:
    - ip: 10.244.0.12
    qosClass: Burstable
    startTime: "2027-01-02T04:59:14Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-02T04:59:14Z"
    generateName: front-qc2chvw6g4-
    generation: 1
    labels:
      app: front
      pod-template-hash: qc2chvw6g4
    name: front-qc2chvw6g4-wn6fh
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicaSet
      name: front-qc2chvw6g4
      uid: 7862b77b-b71d-44cc-99c3-d812101ad040
    resourceVersion: "405"
    uid: d9f93b4c-a00e-43ba-9295-fb6ff9e93e7f
  spec:
    containers:
    - command:
      - python3
      - -m
      - http.server
      - $(PORT)
      - --bind
      - $(HOST)
      env:
      - name: VERSION
        value: "3"
      - name: DOOR
        valueFrom:
          secretKeyRef:
            key: password
            name: door
      name: web
      ports:
      - containerPort: 8080
        name: http
        protocol: TCP
      readinessProbe:
        failureThreshold: 3
        periodSeconds: 1
        successThreshold: 1
        tcpSocket:
          port: http
        timeoutSeconds: 1
      resources:
        limits:
          memory: 128Mi
        requests:
          cpu: 10m
          memory: 16Mi
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /etc/shop
        name: conf
      - mountPath: /scratch
        name: scratch
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-7rn74
        readOnly: true
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    preemptionPolicy: PreemptLowerPriority
    priority: 0
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    serviceAccount: default
    serviceAccountName: default
    terminationGracePeriodSeconds: 1
    tolerations:
    - effect: NoExecute
      key: node.kubernetes.io/not-ready
      operator: Exists
      tolerationSeconds: 300
    - effect: NoExecute
      key: node.kubernetes.io/unreachable
      operator: Exists
      tolerationSeconds: 300
    volumes:
    - configMap:
        defaultMode: 420
        name: settings
      name: conf
    - emptyDir: {}
      name: scratch
    - name: kube-api-access-7rn74
      projected:
        defaultMode: 420
        sources:
        - serviceAccountToken:
            expirationSeconds: 3607
            path: token
        - configMap:
            items:
            - key: ca.crt
              path: ca.crt
            name: kube-root-ca.crt
        - downwardAPI:
            items:
            - fieldRef:
                apiVersion: v1
                fieldPath: metadata.namespace
              path: namespace
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:14Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-02T04:59:14Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-02T04:59:15Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-02T04:59:15Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-02T04:59:14Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - allocatedResources:
        cpu: 10m
        memory: 16Mi
      containerID: orchestra://d9f93b4c-a00e-43ba-9295-fb6ff9e93e7f/web/1
      image: ""
      imageID: ""
      name: web
      ports:
      - containerPort: 8080
        hostIP: 10.244.0.13
        hostPort: 8080
        name: http
        protocol: TCP
      ready: true
      resources:
        limits:
          memory: 128Mi
        requests:
          cpu: 10m
          memory: 16Mi
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-02T04:59:14Z"
      user:
        linux:
          gid: 0
          supplementalGroups:
          - 0
          uid: 0
      volumeMounts:
      - mountPath: /etc/shop
        name: conf
      - mountPath: /scratch
        name: scratch
    hostIP: 192.168.84.11
    hostIPs:
    - ip: 192.168.84.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.13
    podIPs:
    - ip: 10.244.0.13
    qosClass: Burstable
    startTime: "2027-01-02T04:59:14Z"
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"Pod","metadata":{"annotations":{"orchestra.dev/at-most-one":"true"},"name":"once","namespace":"shop"},"spec":{"containers":[{"command":["sh","-c","echo done; exit 3"],"name":"c"}],"restartPolicy":"Never"}}
      orchestra.dev/at-most-one: "true"
    creationTimestamp: "2027-01-02T04:59:08Z"
    generation: 1
    name: once
    namespace: shop
    resourceVersion: "201"
    uid: 0db1a2a6-5c21-4878-90ee-f192832bdaf8
  spec:
    containers:
    - command:
      - sh
      - -c
      - echo done; exit 3
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-k5hq4
        readOnly: true
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    preemptionPolicy: PreemptLowerPriority
    priority: 0
    restartPolicy: Never
    schedulerName: default-scheduler
    securityContext: {}
    serviceAccount: default
    serviceAccountName: default
    terminationGracePeriodSeconds: 30
    tolerations:
    - effect: NoExecute
      key: node.kubernetes.io/not-ready
      operator: Exists
      tolerationSeconds: 300
    - effect: NoExecute
      key: node.kubernetes.io/unreachable
      operator: Exists
      tolerationSeconds: 300
    volumes:
    - name: kube-api-access-k5hq4
      projected:
        defaultMode: 420
        sources:
        - serviceAccountToken:
            expirationSeconds: 3607
            path: token
        - configMap:
            items:
            - key: ca.crt
              path: ca.crt
            name: kube-root-ca.crt
        - downwardAPI:
            items:
            - fieldRef:
                apiVersion: v1
                fieldPath: metadata.namespace
              path: namespace
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      reason: PodFailed
      status: "False"
      type: Ready
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      reason: PodFailed
      status: "False"
      type: ContainersReady
    - lastTransitionTime: "2027-01-02T04:59:08Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://0db1a2a6-5c21-4878-90ee-f192832bdaf8/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      resources: {}
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://0db1a2a6-5c21-4878-90ee-f192832bdaf8/c/1
          exitCode: 3
          finishedAt: "2027-01-02T04:59:09Z"
          reason: Error
          startedAt: "2027-01-02T04:59:09Z"
      user:
        linux:
          gid: 0
          supplementalGroups:
          - 0
          uid: 0
    hostIP: 192.168.84.11
    hostIPs:
    - ip: 192.168.84.11
    observedGeneration: 1
    phase: Failed
    podIP: 10.244.0.5
    podIPs:
    - ip: 10.244.0.5
    qosClass: BestEffort
    startTime: "2027-01-02T04:59:08Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-02T04:59:08Z"
    generateName: ticker-
    generation: 1
    labels:
      app: ticker
    name: ticker-8ngx5
    namespace: shop
    ownerReferences:
    - apiVersion: v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicationController
      name: ticker
      uid: 63910206-e26b-473b-9d89-13150fefc0f2
    resourceVersion: "187"
    uid: 00d32754-97b9-4aa2-93cd-c61c379de839
  spec:
    containers:
    - command:
      - sleep
      - "infinity"
      name: t
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-shcq9
        readOnly: true
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    preemptionPolicy: PreemptLowerPriority
    priority: 0
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    serviceAccount: default
    serviceAccountName: default
    terminationGracePeriodSeconds: 1
    tolerations:
    - effect: NoExecute
      key: node.kubernetes.io/not-ready
      operator: Exists
      tolerationSeconds: 300
    - effect: NoExecute
      key: node.kubernetes.io/unreachable
      operator: Exists
      tolerationSeconds: 300
    volumes:
    - name: kube-api-access-shcq9
      projected:
        defaultMode: 420
        sources:
        - serviceAccountToken:
            expirationSeconds: 3607
            path: token
        - configMap:
            items:
            - key: ca.crt
              path: ca.crt
            name: kube-root-ca.crt
        - downwardAPI:
            items:
            - fieldRef:
                apiVersion: v1
                fieldPath: metadata.namespace
              path: namespace
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:08Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-02T04:59:08Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-02T04:59:08Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-02T04:59:08Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-02T04:59:08Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://00d32754-97b9-4aa2-93cd-c61c379de839/t/1
      image: ""
      imageID: ""
      name: t
      ready: true
      resources: {}
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-02T04:59:08Z"
      user:
        linux:
          gid: 0
          supplementalGroups:
          - 0
          uid: 0
    hostIP: 192.168.84.11
    hostIPs:
    - ip: 192.168.84.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.4
    podIPs:
    - ip: 10.244.0.4
    qosClass: BestEffort
    startTime: "2027-01-02T04:59:08Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-02T04:59:09Z"
    generateName: twice-
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
      batch.kubernetes.io/job-name: twice
      controller-uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
      job-name: twice
    name: twice-4zxn6
    namespace: shop
    ownerReferences:
    - apiVersion: batch/v1
      blockOwnerDeletion: true
      controller: true
      kind: Job
      name: twice
      uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
    resourceVersion: "245"
    uid: 24c567a3-62f2-4f2b-a976-ab78026086b2
  spec:
    containers:
    - command:
      - "true"
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-cqqkh
        readOnly: true
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    preemptionPolicy: PreemptLowerPriority
    priority: 0
    restartPolicy: Never
    schedulerName: default-scheduler
    securityContext: {}
    serviceAccount: default
    serviceAccountName: default
    terminationGracePeriodSeconds: 30
    tolerations:
    - effect: NoExecute
      key: node.kubernetes.io/not-ready
      operator: Exists
      tolerationSeconds: 300
    - effect: NoExecute
      key: node.kubernetes.io/unreachable
      operator: Exists
      tolerationSeconds: 300
    volumes:
    - name: kube-api-access-cqqkh
      projected:
        defaultMode: 420
        sources:
        - serviceAccountToken:
            expirationSeconds: 3607
            path: token
        - configMap:
            items:
            - key: ca.crt
              path: ca.crt
            name: kube-root-ca.crt
        - downwardAPI:
            items:
            - fieldRef:
                apiVersion: v1
                fieldPath: metadata.namespace
              path: namespace
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: Ready
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: ContainersReady
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://24c567a3-62f2-4f2b-a976-ab78026086b2/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      resources: {}
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://24c567a3-62f2-4f2b-a976-ab78026086b2/c/1
          exitCode: 0
          finishedAt: "2027-01-02T04:59:09Z"
          reason: Completed
          startedAt: "2027-01-02T04:59:09Z"
      user:
        linux:
          gid: 0
          supplementalGroups:
          - 0
          uid: 0
    hostIP: 192.168.84.11
    hostIPs:
    - ip: 192.168.84.11
    observedGeneration: 1
    phase: Succeeded
    podIP: 10.244.0.6
    podIPs:
    - ip: 10.244.0.6
    qosClass: BestEffort
    startTime: "2027-01-02T04:59:09Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-02T04:59:09Z"
    generateName: twice-
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
      batch.kubernetes.io/job-name: twice
      controller-uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
      job-name: twice
    name: twice-zdkpw
    namespace: shop
    ownerReferences:
    - apiVersion: batch/v1
      blockOwnerDeletion: true
      controller: true
      kind: Job
      name: twice
      uid: ceee6c7f-388b-407a-91a6-37032a7f1f97
    resourceVersion: "254"
    uid: 0209bf5e-399d-4afc-a67d-46df574e773f
  spec:
    containers:
    - command:
      - "true"
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-z7dml
        readOnly: true
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    nodeName: n1
    preemptionPolicy: PreemptLowerPriority
    priority: 0
    restartPolicy: Never
    schedulerName: default-scheduler
    securityContext: {}
    serviceAccount: default
    serviceAccountName: default
    terminationGracePeriodSeconds: 30
    tolerations:
    - effect: NoExecute
      key: node.kubernetes.io/not-ready
      operator: Exists
      tolerationSeconds: 300
    - effect: NoExecute
      key: node.kubernetes.io/unreachable
      operator: Exists
      tolerationSeconds: 300
    volumes:
    - name: kube-api-access-z7dml
      projected:
        defaultMode: 420
        sources:
        - serviceAccountToken:
            expirationSeconds: 3607
            path: token
        - configMap:
            items:
            - key: ca.crt
              path: ca.crt
            name: kube-root-ca.crt
        - downwardAPI:
            items:
            - fieldRef:
                apiVersion: v1
                fieldPath: metadata.namespace
              path: namespace
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: Ready
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: ContainersReady
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://0209bf5e-399d-4afc-a67d-46df574e773f/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      resources: {}
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://0209bf5e-399d-4afc-a67d-46df574e773f/c/1
          exitCode: 0
          finishedAt: "2027-01-02T04:59:09Z"
          reason: Completed
          startedAt: "2027-01-02T04:59:09Z"
      user:
        linux:
          gid: 0
          supplementalGroups:
          - 0
          uid: 0
    hostIP: 192.168.84.11
    hostIPs:
    - ip: 192.168.84.11
    observedGeneration: 1
    phase: Succeeded
    podIP: 10.244.0.9
    podIPs:
    - ip: 10.244.0.9
    qosClass: BestEffort
    startTime: "2027-01-02T04:59:09Z"
- apiVersion: v1
  kind: Node
  metadata:
    annotations:
      orchestra.dev/agent-labels: kubernetes.io/arch,kubernetes.io/hostname,kubernetes.io/os,orchestra.dev/cgroups,orchestra.dev/libc,orchestra.dev/network,orchestra.dev/python,orchestra.dev/runtime,orchestra.dev/user-namespaces
      orchestra.dev/uplink: site=default interface=192.168.84.11/24 masters=private
      volumes.kubernetes.io/controller-managed-attach-detach: "true"
    creationTimestamp: "2027-01-02T04:59:04Z"
    labels:
      kubernetes.io/arch: amd64
      kubernetes.io/hostname: n1
      kubernetes.io/os: linux
      orchestra.dev/cgroups: v1
      orchestra.dev/libc: glibc-2.36
      orchestra.dev/network: pods
      orchestra.dev/python: "3.11"
      orchestra.dev/runtime: namespaces
      orchestra.dev/site: default
      orchestra.dev/user-namespaces: "true"
    name: n1
    resourceVersion: "259"
    uid: 2c676ef5-b1e8-49c9-aa3a-243b959a4d3d
  spec:
    podCIDR: 10.244.0.0/24
    podCIDRs:
    - 10.244.0.0/24
  status:
    addresses:
    - address: 192.168.84.11
      type: InternalIP
    - address: n1
      type: Hostname
    allocatable:
      cpu: "2"
      ephemeral-storage: 12340592Ki
      memory: 24681188Ki
      pods: "110"
    capacity:
      cpu: "2"
      ephemeral-storage: 12340592Ki
      memory: 24681188Ki
      pods: "110"
    conditions:
    - lastHeartbeatTime: "2027-01-02T04:59:04Z"
      lastTransitionTime: "2027-01-02T04:59:04Z"
      message: the agent has sufficient memory available
      reason: AgentHasSufficientMemory
      status: "False"
      type: MemoryPressure
    - lastHeartbeatTime: "2027-01-02T04:59:04Z"
      lastTransitionTime: "2027-01-02T04:59:04Z"
      message: the agent has no disk pressure
      reason: AgentHasNoDiskPressure
      status: "False"
      type: DiskPressure
    - lastHeartbeatTime: "2027-01-02T04:59:04Z"
      lastTransitionTime: "2027-01-02T04:59:04Z"
      message: the agent has sufficient PID available
      reason: AgentHasSufficientPID
      status: "False"
      type: PIDPressure
    - lastHeartbeatTime: "2027-01-02T04:59:04Z"
      lastTransitionTime: "2027-01-02T04:59:04Z"
      message: the agent does not run in the machine's own network namespace
      reason: NotSetUp
      status: "False"
      type: MirrorsSupported
    - lastHeartbeatTime: "2027-01-02T04:59:04Z"
      lastTransitionTime: "2027-01-02T04:59:04Z"
      message: the machine has the address 192.168.84.11
      reason: AddressIsHere
      status: "False"
      type: NetworkUnavailable
    - lastHeartbeatTime: "2027-01-02T04:59:04Z"
      lastTransitionTime: "2027-01-02T04:59:04Z"
      message: pods get addresses of 10.244.0.0/24 with MTU 1500, and reach other nodes by plain routes; nftables serves Services
      reason: Routes
      status: "True"
      type: PodNetwork
    - lastHeartbeatTime: "2027-01-02T04:59:04Z"
      lastTransitionTime: "2027-01-02T04:59:04Z"
      message: nftables enforces network policies
      reason: Nftables
      status: "True"
      type: PoliciesEnforced
    - lastHeartbeatTime: "2027-01-02T04:59:04Z"
      lastTransitionTime: "2027-01-02T04:59:04Z"
      message: containers have namespaces
      reason: NamespacesInUse
      status: "True"
      type: PodsIsolated
    - lastHeartbeatTime: "2027-01-02T04:59:04Z"
      lastTransitionTime: "2027-01-02T04:59:04Z"
      message: control groups hold pods to their limits
      reason: ControlGroupsInUse
      status: "True"
      type: LimitsEnforced
    - lastHeartbeatTime: "2027-01-02T04:59:04Z"
      lastTransitionTime: "2027-01-02T04:59:04Z"
      message: the agent's session is open
      reason: AgentReady
      status: "True"
      type: Ready
    daemonEndpoints:
      kubeletEndpoint:
        Port: 10250
    features:
      supplementalGroupsPolicy: true
    images:
    - names:
      - box@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
      - box:1
      sizeBytes: 102
    nodeInfo:
      architecture: amd64
      bootID: 91a524cc-8e87-4880-a4d5-672f70f7fe88
      containerRuntimeVersion: orchestra-namespaces://0.6.0.dev0
      kernelVersion: 7.3.0-fc-v793
      kubeProxyVersion: v1.34.3+orchestra.0.6.0.dev0
      kubeletVersion: v1.34.3+orchestra.0.6.0.dev0
      machineID: 02ad7bd0a6964abe875bca507ced43b8
      operatingSystem: linux
      osImage: Debian GNU/Linux 12 (bookworm)
      systemUUID: ""
    runtimeHandlers:
    - features:
        recursiveReadOnlyMounts: true
        userNamespaces: true
      name: ""
    - features:
        recursiveReadOnlyMounts: true
        userNamespaces: true
      name: runc
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      orchestra.dev/compose-volume: volume:pages
      orchestra.dev/unlimited-size: "true"
      volume.kubernetes.io/selected-node: n1
    creationTimestamp: "2027-01-02T04:59:20Z"
    finalizers:
    - kubernetes.io/pvc-protection
    labels:
      orchestra.dev/compose-data: volume
      orchestra.dev/compose-project: notes
    name: pages
    namespace: notes
    resourceVersion: "462"
    uid: a2dd0a44-2283-4f1b-ae00-be3076fc4cab
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 256Mi
    storageClassName: local
    volumeMode: Filesystem
    volumeName: pvc-a2dd0a44-2283-4f1b-ae00-be3076fc4cab
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 256Mi
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      orchestra.dev/compose-volume: volume:uploads
      volume.kubernetes.io/selected-node: n1
    creationTimestamp: "2027-01-02T04:59:20Z"
    finalizers:
    - kubernetes.io/pvc-protection
    labels:
      orchestra.dev/compose-data: volume
      orchestra.dev/compose-project: notes
    name: uploads
    namespace: notes
    resourceVersion: "465"
    uid: 61d7389c-f355-4e9e-bcec-d41484658be9
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 10Mi
    storageClassName: local
    volumeMode: Filesystem
    volumeName: pvc-61d7389c-f355-4e9e-bcec-d41484658be9
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 10Mi
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      volume.kubernetes.io/selected-node: n1
    creationTimestamp: "2027-01-02T04:59:09Z"
    finalizers:
    - kubernetes.io/pvc-protection
    labels:
      app: db
    name: data-db-0
    namespace: shop
    resourceVersion: "240"
    uid: bda1a1b0-447b-4f37-9425-5aa58c88b5b9
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 1Mi
    storageClassName: local
    volumeMode: Filesystem
    volumeName: pvc-bda1a1b0-447b-4f37-9425-5aa58c88b5b9
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Mi
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"PersistentVolumeClaim","metadata":{"annotations":{},"name":"disk","namespace":"shop"},"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}}}
    creationTimestamp: "2027-01-02T04:59:08Z"
    finalizers:
    - kubernetes.io/pvc-protection
    name: disk
    namespace: shop
    resourceVersion: "178"
    uid: b40eb785-98d1-4b67-b561-ecda5705b51f
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 1Gi
    storageClassName: local
    volumeMode: Filesystem
  status:
    phase: Pending
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      orchestra.dev/provided: 10Mi
      orchestra.dev/quota: none
      pv.kubernetes.io/provisioned-by: orchestra.dev/local
    creationTimestamp: "2027-01-02T04:59:20Z"
    finalizers:
    - kubernetes.io/pv-protection
    name: pvc-61d7389c-f355-4e9e-bcec-d41484658be9
    resourceVersion: "466"
    uid: 5e9998a3-b7e0-48ce-8275-921382e157d0
  spec:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 10Mi
    claimRef:
      apiVersion: v1
      kind: PersistentVolumeClaim
      name: uploads
      namespace: notes
      uid: 61d7389c-f355-4e9e-bcec-d41484658be9
    local:
      path: volumes/pvc-61d7389c-f355-4e9e-bcec-d41484658be9/data
    nodeAffinity:
      required:
        nodeSelectorTerms:
        - matchFields:
          - key: metadata.name
            operator: In
            values:
            - n1
    persistentVolumeReclaimPolicy: Delete
    storageClassName: local
    volumeMode: Filesystem
  status:
    lastPhaseTransitionTime: "2027-01-02T04:59:20Z"
    phase: Bound
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      orchestra.dev/provided: 256Mi
      orchestra.dev/quota: none
      orchestra.dev/unlimited-size: "true"
      pv.kubernetes.io/provisioned-by: orchestra.dev/local
    creationTimestamp: "2027-01-02T04:59:20Z"
    finalizers:
    - kubernetes.io/pv-protection
    name: pvc-a2dd0a44-2283-4f1b-ae00-be3076fc4cab
    resourceVersion: "459"
    uid: a0f4370a-abde-4af7-9b60-9890ce9d79d8
  spec:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 256Mi
    claimRef:
      apiVersion: v1
      kind: PersistentVolumeClaim
      name: pages
      namespace: notes
      uid: a2dd0a44-2283-4f1b-ae00-be3076fc4cab
    local:
      path: volumes/pvc-a2dd0a44-2283-4f1b-ae00-be3076fc4cab/data
    nodeAffinity:
      required:
        nodeSelectorTerms:
        - matchFields:
          - key: metadata.name
            operator: In
            values:
            - n1
    persistentVolumeReclaimPolicy: Delete
    storageClassName: local
    volumeMode: Filesystem
  status:
    lastPhaseTransitionTime: "2027-01-02T04:59:20Z"
    phase: Bound
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      orchestra.dev/provided: 1Mi
      orchestra.dev/quota: none
      pv.kubernetes.io/provisioned-by: orchestra.dev/local
    creationTimestamp: "2027-01-02T04:59:09Z"
    finalizers:
    - kubernetes.io/pv-protection
    name: pvc-bda1a1b0-447b-4f37-9425-5aa58c88b5b9
    resourceVersion: "231"
    uid: aa2baa28-6826-4298-81ce-b5181f650e8d
  spec:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Mi
    claimRef:
      apiVersion: v1
      kind: PersistentVolumeClaim
      name: data-db-0
      namespace: shop
      uid: bda1a1b0-447b-4f37-9425-5aa58c88b5b9
    local:
      path: volumes/pvc-bda1a1b0-447b-4f37-9425-5aa58c88b5b9/data
    nodeAffinity:
      required:
        nodeSelectorTerms:
        - matchFields:
          - key: metadata.name
            operator: In
            values:
            - n1
    persistentVolumeReclaimPolicy: Delete
    storageClassName: local
    volumeMode: Filesystem
  status:
    lastPhaseTransitionTime: "2027-01-02T04:59:09Z"
    phase: Bound
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      orchestra.dev/provided: 1Mi
      orchestra.dev/quota: none
      orchestra.dev/unlimited-size: "true"
      orchestra.dev/version: "1.1"
      pv.kubernetes.io/provisioned-by: orchestra.dev/local
    creationTimestamp: "2027-01-02T04:59:16Z"
    finalizers:
    - kubernetes.io/pv-protection
    name: snapshot-649b2307-79cb-4810-8284-98987bcc06a4
    resourceVersion: "439"
    uid: c1a212ff-956a-43e6-bcf7-c6bfa57335ed
  spec:
    accessModes:
    - ReadOnlyMany
    capacity:
      storage: 1Mi
    claimRef:
      apiVersion: snapshot.storage.k8s.io/v1
      kind: VolumeSnapshotContent
      name: snapcontent-649b2307-79cb-4810-8284-98987bcc06a4
      namespace: shop
      uid: 563e9cec-13aa-4b04-bf33-b13a6b578c01
    local:
      path: volumes/snapshot-649b2307-79cb-4810-8284-98987bcc06a4/data
    nodeAffinity:
      required:
        nodeSelectorTerms:
        - matchFields:
          - key: metadata.name
            operator: In
            values:
            - n1
    persistentVolumeReclaimPolicy: Delete
    volumeMode: Filesystem
  status:
    lastPhaseTransitionTime: "2027-01-02T04:59:16Z"
    phase: Bound
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"policy/v1","kind":"PodDisruptionBudget","metadata":{"annotations":{},"name":"db","namespace":"shop"},"spec":{"minAvailable":"50%","selector":{"matchLabels":{"app":"db"}}}}
    creationTimestamp: "2027-01-02T04:59:09Z"
    generation: 1
    name: db
    namespace: shop
    resourceVersion: "262"
    uid: 57404582-cb96-4cb6-9de7-a5216bb453f0
  spec:
    minAvailable: 50%
    selector:
      matchLabels:
        app: db
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:09Z"
      message: ""
      observedGeneration: 1
      reason: InsufficientPods
      status: "False"
      type: DisruptionAllowed
    currentHealthy: 1
    desiredHealthy: 1
    disruptionsAllowed: 0
    expectedPods: 1
    observedGeneration: 1
- apiVersion: v1
  kind: ResourceQuota
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"ResourceQuota","metadata":{"annotations":{},"name":"pods","namespace":"shop"},"spec":{"hard":{"pods":"50"}}}
    creationTimestamp: "2027-01-02T04:59:09Z"
    name: pods
    namespace: shop
    resourceVersion: "422"
    uid: 3e5ec2b1-902e-46e4-b76d-5de475bcddf6
  spec:
    hard:
      pods: "50"
  status:
    hard:
      pods: "50"
    used:
      pods: "5"
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"rbac.authorization.k8s.io/v1","kind":"RoleBinding","metadata":{"annotations":{},"name":"dev","namespace":"shop"},"roleRef":{"apiGroup":"rbac.authorization.k8s.io","kind":"ClusterRole","name":"edit"},"subjects":[{"apiGroup":"rbac.authorization.k8s.io","kind":"Group","name":"dev"}]}
    creationTimestamp: "2027-01-02T04:59:09Z"
    name: dev
    namespace: shop
    resourceVersion: "237"
    uid: d2bbb075-357b-490a-8df9-5de0232b4899
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: edit
  subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: dev
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    creationTimestamp: "2027-01-02T04:59:04Z"
    name: n1
    namespace: kube-node-lease
    ownerReferences:
    - apiVersion: v1
      kind: Node
      name: n1
      uid: 2c676ef5-b1e8-49c9-aa3a-243b959a4d3d
    resourceVersion: "533"
    uid: 81b5724f-4079-4248-ab60-f58875e14310
  spec:
    holderIdentity: n1
    leaseDurationSeconds: 40
    renewTime: "2027-01-02T05:00:00.000000Z"
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"annotations":{},"name":"lock","namespace":"shop"},"spec":{"holderIdentity":"somebody","leaseDurationSeconds":15}}
    creationTimestamp: "2027-01-02T04:59:08Z"
    name: lock
    namespace: shop
    resourceVersion: "171"
    uid: b497f5c8-4e0b-4ff0-838c-094ed6271f0a
  spec:
    holderIdentity: somebody
    leaseDurationSeconds: 15
- apiVersion: scheduling.k8s.io/v1
  kind: PriorityClass
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"scheduling.k8s.io/v1","kind":"PriorityClass","metadata":{"annotations":{},"name":"high"},"value":1000}
    creationTimestamp: "2027-01-02T04:59:08Z"
    generation: 1
    name: high
    resourceVersion: "162"
    uid: 2a6b4a37-045f-4b6b-b5f8-4c4f105a5113
  preemptionPolicy: PreemptLowerPriority
  value: 1000
- apiVersion: scheduling.k8s.io/v1
  description: For pods that the cluster needs.
  kind: PriorityClass
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    generation: 1
    name: system-cluster-critical
    resourceVersion: "41"
    uid: 1493679b-ee72-4f4c-879e-118f8644d23a
  preemptionPolicy: PreemptLowerPriority
  value: 2000000000
- apiVersion: scheduling.k8s.io/v1
  description: For pods that their node needs.
  kind: PriorityClass
  metadata:
    creationTimestamp: "2027-01-02T04:59:02Z"
    generation: 1
    name: system-node-critical
    resourceVersion: "14"
    uid: 11e14145-63bb-47cd-8e34-703d59408715
  preemptionPolicy: PreemptLowerPriority
  value: 2000001000
- apiVersion: node.k8s.io/v1
  handler: plain
  kind: RuntimeClass
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"node.k8s.io/v1","handler":"plain","kind":"RuntimeClass","metadata":{"annotations":{},"name":"plain"}}
    creationTimestamp: "2027-01-02T04:59:08Z"
    name: plain
    resourceVersion: "166"
    uid: d2674b8b-ab97-4e52-b4d2-47a79852158a
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition","metadata":{"annotations":{},"name":"widgets.example.com"},"spec":{"group":"example.com","names":{"kind":"Widget","plural":"widgets","shortNames":["wg"]},"scope":"Namespaced","versions":[{"additionalPrinterColumns":[{"jsonPath":".spec.size","name":"Size","type":"integer"}],"name":"v1","schema":{"openAPIV3Schema":{"properties":{"spec":{"properties":{"color":{"default":"grün","type":"string"},"parts":{"items":{"type":"string"},"type":"array","x-kubernetes-list-type":"set"},"size":{"type":"integer"}},"type":"object","x-kubernetes-validations":[{"message":"a widget cannot shrink","rule":"self.size >= oldSelf.size"}]},"status":{"properties":{"phase":{"type":"string"}},"type":"object"}},"type":"object"}},"served":true,"storage":true,"subresources":{"status":{}}}]}}
    creationTimestamp: "2027-01-02T04:59:08Z"
    generation: 1
    name: widgets.example.com
    resourceVersion: "147"
    uid: 69511294-1a55-4059-adac-5708f64fd34c
  spec:
    conversion:
      strategy: None
    group: example.com
    names:
      kind: Widget
      listKind: WidgetList
      plural: widgets
      shortNames:
      - wg
      singular: widget
    scope: Namespaced
    versions:
    - additionalPrinterColumns:
      - jsonPath: .spec.size
        name: Size
        type: integer
      name: v1
      schema:
        openAPIV3Schema:
          properties:
            spec:
              properties:
                color:
                  default: grün
                  type: string
                parts:
                  items:
                    type: string
                  type: array
                  x-kubernetes-list-type: set
                size:
                  type: integer
              type: object
              x-kubernetes-validations:
              - message: a widget cannot shrink
                rule: self.size >= oldSelf.size
            status:
              properties:
                phase:
                  type: string
              type: object
          type: object
      served: true
      storage: true
      subresources:
        status: {}
  status:
    acceptedNames:
      kind: Widget
      listKind: WidgetList
      plural: widgets
      shortNames:
      - wg
      singular: widget
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:08Z"
      message: no conflicts found
      reason: NoConflicts
      status: "True"
      type: NamesAccepted
    - lastTransitionTime: "2027-01-02T04:59:08Z"
      message: the initial names have been accepted
      reason: InitialNamesAccepted
      status: "True"
      type: Established
    storedVersions:
    - v1
- apiVersion: example.com/v1
  kind: Widget
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"example.com/v1","kind":"Widget","metadata":{"annotations":{},"name":"first","namespace":"shop"},"spec":{"parts":["bolt","nut"],"size":3}}
    creationTimestamp: "2027-01-02T04:59:09Z"
    generation: 1
    name: first
    namespace: shop
    resourceVersion: "426"
    uid: e6479976-fe60-448e-902e-f94edb871364
  spec:
    color: grün
    parts:
    - bolt
    - nut
    size: 3
  status:
    phase: Built
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"annotations":{"orchestra.dev/certificate":"cluster"},"name":"issued","namespace":"shop"},"spec":{"rules":[{"host":"shop.home.arpa","http":{"paths":[{"backend":{"service":{"name":"front","port":{"name":"http"}}},"path":"/","pathType":"Prefix"}]}}],"tls":[{"hosts":["shop.home.arpa"],"secretName":"issued-tls"}]}}
      orchestra.dev/certificate: cluster
      orchestra.dev/certificate-status: '[{"secret":"issued-tls","hosts":["shop.home.arpa"],"issuer":"cluster","begins":1798779551,"expires":1806555551,"next":1803842388}]'
    creationTimestamp: "2027-01-02T04:59:10Z"
    generation: 1
    name: issued
    namespace: shop
    resourceVersion: "282"
    uid: c00e9f3e-1ce3-4f9a-bfe5-38b6d789cc82
  spec:
    ingressClassName: orchestra
    rules:
    - host: shop.home.arpa
      http:
        paths:
        - backend:
            service:
              name: front
              port:
                name: http
          path: /
          pathType: Prefix
    tls:
    - hosts:
      - shop.home.arpa
      secretName: issued-tls
  status:
    loadBalancer:
      ingress:
      - ip: 192.168.84.11
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"annotations":{},"name":"own","namespace":"shop"},"spec":{"rules":[{"host":"shop.example.org","http":{"paths":[{"backend":{"service":{"name":"front","port":{"name":"http"}}},"path":"/","pathType":"Prefix"}]}}],"tls":[{"hosts":["shop.example.org"],"secretName":"own-tls"}]}}
    creationTimestamp: "2027-01-02T04:59:10Z"
    generation: 1
    name: own
    namespace: shop
    resourceVersion: "281"
    uid: a55b06ab-ed10-42b0-a05c-e6f6b4bb77fc
  spec:
    ingressClassName: orchestra
    rules:
    - host: shop.example.org
      http:
        paths:
        - backend:
            service:
              name: front
              port:
                name: http
          path: /
          pathType: Prefix
    tls:
    - hosts:
      - shop.example.org
      secretName: own-tls
  status:
    loadBalancer:
      ingress:
      - ip: 192.168.84.11
- apiVersion: networking.k8s.io/v1
  kind: IngressClass
  metadata:
    annotations:
      ingressclass.kubernetes.io/is-default-class: "true"
    creationTimestamp: "2027-01-02T04:59:02Z"
    generation: 1
    name: orchestra
    resourceVersion: "13"
    uid: a08e799a-60c3-4b4c-8eba-966c087e567a
  spec:
    controller: orchestra.dev/ingress
- apiVersion: gateway.networking.k8s.io/v1
  kind: GatewayClass
  metadata:
    creationTimestamp: "2027-01-02T04:59:10Z"
    generation: 1
    name: orchestra
    resourceVersion: "269"
    uid: 93e126eb-c1cb-4ef9-84fc-87a6bbe23fd7
  spec:
    controllerName: orchestra.dev/gateway
  status:
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:10Z"
      message: Orchestra serves the Gateways of this class
      observedGeneration: 1
      reason: Accepted
      status: "True"
      type: Accepted
    supportedFeatures:
    - name: BackendTLSPolicy
    - name: GRPCRoute
    - name: GRPCRouteNamedRouteRule
    - name: Gateway
    - name: GatewayAddressEmpty
    - name: GatewayBackendClientCertificate
    - name: GatewayFrontendClientCertificateValidation
    - name: GatewayFrontendClientCertificateValidationInsecureFallback
    - name: GatewayHTTPListenerIsolation
    - name: GatewayHTTPSListenerDetectMisdirectedRequests
    - name: GatewayInfrastructurePropagation
    - name: GatewayPort8080
    - name: GatewayStaticAddresses
    - name: HTTPRoute
    - name: HTTPRoute303RedirectStatusCode
    - name: HTTPRoute307RedirectStatusCode
    - name: HTTPRoute308RedirectStatusCode
    - name: HTTPRouteBackendProtocolH2C
    - name: HTTPRouteBackendProtocolWebSocket
    - name: HTTPRouteBackendRequestHeaderModification
    - name: HTTPRouteBackendTimeout
    - name: HTTPRouteCORS
    - name: HTTPRouteDestinationPortMatching
    - name: HTTPRouteHostRewrite
    - name: HTTPRouteMethodMatching
    - name: HTTPRouteNamedRouteRule
    - name: HTTPRouteParentRefPort
    - name: HTTPRoutePathRedirect
    - name: HTTPRoutePathRewrite
    - name: HTTPRoutePortRedirect
    - name: HTTPRouteQueryParamMatching
    - name: HTTPRouteRequestMirror
    - name: HTTPRouteRequestMultipleMirrors
    - name: HTTPRouteRequestPercentageMirror
    - name: HTTPRouteRequestTimeout
    - name: HTTPRouteResponseHeaderModification
    - name: HTTPRouteRetry
    - name: HTTPRouteRetryBackendTimeout
    - name: HTTPRouteRetryConnectionError
    - name: HTTPRouteSchemeRedirect
    - name: ListenerSet
    - name: ReferenceGrant
    - name: TCPRoute
    - name: TLSRoute
    - name: TLSRouteModeMixed
    - name: TLSRouteModeTerminate
    - name: UDPRoute
- apiVersion: gateway.networking.k8s.io/v1
  kind: Gateway
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{"annotations":{},"name":"front","namespace":"shop"},"spec":{"gatewayClassName":"orchestra","listeners":[{"hostname":"gateway.example.org","name":"http","port":80,"protocol":"HTTP"}]}}
    creationTimestamp: "2027-01-02T04:59:10Z"
    generation: 1
    name: front
    namespace: shop
    resourceVersion: "284"
    uid: 8da2df78-3502-401f-acf5-5aeeeb9ee6eb
  spec:
    gatewayClassName: orchestra
    listeners:
    - allowedRoutes:
        namespaces:
          from: Same
      hostname: gateway.example.org
      name: http
      port: 80
      protocol: HTTP
  status:
    addresses:
    - type: IPAddress
      value: 192.168.84.11
    - type: IPAddress
      value: 10.96.101.120
    conditions:
    - lastTransitionTime: "2027-01-02T04:59:10Z"
      message: The Gateway is valid
      observedGeneration: 1
      reason: Accepted
      status: "True"
      type: Accepted
    - lastTransitionTime: "2027-01-02T04:59:11Z"
      message: The Gateway is served
      observedGeneration: 1
      reason: Programmed
      status: "True"
      type: Programmed
    listeners:
    - attachedRoutes: 1
      conditions:
      - lastTransitionTime: "2027-01-02T04:59:10Z"
        message: The listener is valid
        observedGeneration: 1
        reason: Accepted
        status: "True"
        type: Accepted
      - lastTransitionTime: "2027-01-02T04:59:11Z"
        message: The listener is served
        observedGeneration: 1
        reason: Programmed
        status: "True"
        type: Programmed
      - lastTransitionTime: "2027-01-02T04:59:10Z"
        message: All references are resolved
        observedGeneration: 1
        reason: ResolvedRefs
        status: "True"
        type: ResolvedRefs
      - lastTransitionTime: "2027-01-02T04:59:10Z"
        message: The listener is distinct from the others
        observedGeneration: 1
        reason: NoConflicts
        status: "False"
        type: Conflicted
      name: http
      supportedKinds:
      - group: gateway.networking.k8s.io
        kind: HTTPRoute
      - group: gateway.networking.k8s.io
        kind: GRPCRoute
- apiVersion: gateway.networking.k8s.io/v1
  kind: HTTPRoute
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"gateway.networking.k8s.io/v1","kind":"HTTPRoute","metadata":{"annotations":{},"name":"front","namespace":"shop"},"spec":{"parentRefs":[{"name":"front"}],"rules":[{"backendRefs":[{"name":"front","port":80}]}]}}
    creationTimestamp: "2027-01-02T04:59:10Z"
    generation: 1
    name: front
    namespace: shop
    resourceVersion: "271"
    uid: 52f08ea7-39e3-479b-9a6d-b5f3cd36a5e6
  spec:
    parentRefs:
    - group: gateway.networking.k8s.io
      kind: Gateway
      name: front
    rules:
    - backendRefs:
      - group: ""
        kind: Service
        name: front
        port: 80
        weight: 1
      matches:
      - path:
          type: PathPrefix
          value: /
  status:
    parents:
    - conditions:
      - lastTransitionTime: "2027-01-02T04:59:10Z"
        message: The route is attached
        observedGeneration: 1
        reason: Accepted
        status: "True"
        type: Accepted
      - lastTransitionTime: "2027-01-02T04:59:10Z"
        message: All references are resolved
        observedGeneration: 1
        reason: ResolvedRefs
        status: "True"
        type: ResolvedRefs
      controllerName: orchestra.dev/gateway
      parentRef:
        group: gateway.networking.k8s.io
        kind: Gateway
        name: front
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshot
  metadata:
    creationTimestamp: "2027-01-02T04:59:16Z"
    finalizers:
    - orchestra.dev/snapshot-protection
    generation: 2
    name: monday
    namespace: shop
    resourceVersion: "440"
    uid: 649b2307-79cb-4810-8284-98987bcc06a4
  spec:
    source:
      persistentVolumeClaimName: data-db-0
    volumeSnapshotClassName: local
  status:
    boundVolumeSnapshotContentName: snapcontent-649b2307-79cb-4810-8284-98987bcc06a4
    creationTime: "2027-01-02T04:59:16Z"
    readyToUse: true
    restoreSize: 1Mi
- apiVersion: snapshot.storage.k8s.io/v1
  deletionPolicy: Delete
  driver: orchestra.dev/local
  kind: VolumeSnapshotClass
  metadata:
    annotations:
      snapshot.storage.kubernetes.io/is-default-class: "true"
    creationTimestamp: "2027-01-02T04:59:16Z"
    generation: 1
    name: local
    resourceVersion: "430"
    uid: 41bb28ad-85aa-45af-b818-e94c547a6489
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshotContent
  metadata:
    creationTimestamp: "2027-01-02T04:59:16Z"
    finalizers:
    - snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection
    generation: 1
    name: snapcontent-649b2307-79cb-4810-8284-98987bcc06a4
    resourceVersion: "438"
    uid: 563e9cec-13aa-4b04-bf33-b13a6b578c01
  spec:
    deletionPolicy: Delete
    driver: orchestra.dev/local
    source:
      volumeHandle: pvc-bda1a1b0-447b-4f37-9425-5aa58c88b5b9
    sourceVolumeMode: Filesystem
    volumeSnapshotClassName: local
    volumeSnapshotRef:
      apiVersion: snapshot.storage.k8s.io/v1
      kind: VolumeSnapshot
      name: monday
      namespace: shop
      uid: 649b2307-79cb-4810-8284-98987bcc06a4
  status:
    creationTime: 1798865956000000000
    readyToUse: true
    restoreSize: 1048576
    snapshotHandle: snapshot-649b2307-79cb-4810-8284-98987bcc06a4
kind: List
metadata:
  resourceVersion: ""
