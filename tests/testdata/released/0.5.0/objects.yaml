apiVersion: v1
items:
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    labels:
      kubernetes.io/metadata.name: default
    name: default
    resourceVersion: "8"
    uid: 3306464d-1f7d-4a1d-be8c-2db27e266d7c
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    labels:
      kubernetes.io/metadata.name: kube-node-lease
    name: kube-node-lease
    resourceVersion: "83"
    uid: c6d15a6f-2bd3-4eaa-85aa-e8deeb12642b
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    labels:
      kubernetes.io/metadata.name: kube-public
    name: kube-public
    resourceVersion: "73"
    uid: 29efff04-fde3-4188-95e2-609a01efd239
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    labels:
      kubernetes.io/metadata.name: kube-system
    name: kube-system
    resourceVersion: "9"
    uid: 299e45ad-b985-404a-8b36-9ef6f9026c19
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
    creationTimestamp: "2026-12-29T12:14:26Z"
    labels:
      kubernetes.io/metadata.name: shop
    name: shop
    resourceVersion: "131"
    uid: 230f774d-262e-490e-bf54-819eb259ba5c
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUHr0ija58WeVDzXdXeXp6uuBOusYwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4YWJh
      NGNhNTk5NzRjYTUzYjFhOTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4
      YWJhNGNhNTk5NzRjYTUzYjFhOTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABNja
      CUozuuhU9eYrUc87p1W3DidI0AttaVv+NaflM89pF/q1zeXBIsWJTnKLYayZq5+n
      MXlzuWSveKQxfXeo7byjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBQvrVlh6t5Bq3+qii/qyjeFADG1azAfBgNVHSMEGDAWgBQv
      rVlh6t5Bq3+qii/qyjeFADG1azAKBggqhkjOPQQDAgNHADBEAiAzkpY78Nkny9pG
      pGS8pHuhmtyjaemKR5tlKRlnrRIJggIgKvUAzRlbfCUAq0cHuOCRPfbD04cCxvu7
      8HdV5vZ4aS4=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    name: kube-root-ca.crt
    namespace: default
    resourceVersion: "72"
    uid: feec5ec2-8600-474a-8ebd-c03181ff59c4
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUHr0ija58WeVDzXdXeXp6uuBOusYwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4YWJh
      NGNhNTk5NzRjYTUzYjFhOTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4
      YWJhNGNhNTk5NzRjYTUzYjFhOTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABNja
      CUozuuhU9eYrUc87p1W3DidI0AttaVv+NaflM89pF/q1zeXBIsWJTnKLYayZq5+n
      MXlzuWSveKQxfXeo7byjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBQvrVlh6t5Bq3+qii/qyjeFADG1azAfBgNVHSMEGDAWgBQv
      rVlh6t5Bq3+qii/qyjeFADG1azAKBggqhkjOPQQDAgNHADBEAiAzkpY78Nkny9pG
      pGS8pHuhmtyjaemKR5tlKRlnrRIJggIgKvUAzRlbfCUAq0cHuOCRPfbD04cCxvu7
      8HdV5vZ4aS4=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    name: kube-root-ca.crt
    namespace: kube-node-lease
    resourceVersion: "101"
    uid: fa003e32-6275-4cbf-a11a-931813c540e9
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUHr0ija58WeVDzXdXeXp6uuBOusYwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4YWJh
      NGNhNTk5NzRjYTUzYjFhOTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4
      YWJhNGNhNTk5NzRjYTUzYjFhOTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABNja
      CUozuuhU9eYrUc87p1W3DidI0AttaVv+NaflM89pF/q1zeXBIsWJTnKLYayZq5+n
      MXlzuWSveKQxfXeo7byjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBQvrVlh6t5Bq3+qii/qyjeFADG1azAfBgNVHSMEGDAWgBQv
      rVlh6t5Bq3+qii/qyjeFADG1azAKBggqhkjOPQQDAgNHADBEAiAzkpY78Nkny9pG
      pGS8pHuhmtyjaemKR5tlKRlnrRIJggIgKvUAzRlbfCUAq0cHuOCRPfbD04cCxvu7
      8HdV5vZ4aS4=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    name: kube-root-ca.crt
    namespace: kube-public
    resourceVersion: "99"
    uid: 2bca8863-97e3-44d8-97f8-b0e94897e37a
- apiVersion: v1
  data:
    client-ca-file: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUHr0ija58WeVDzXdXeXp6uuBOusYwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4YWJh
      NGNhNTk5NzRjYTUzYjFhOTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4
      YWJhNGNhNTk5NzRjYTUzYjFhOTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABNja
      CUozuuhU9eYrUc87p1W3DidI0AttaVv+NaflM89pF/q1zeXBIsWJTnKLYayZq5+n
      MXlzuWSveKQxfXeo7byjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBQvrVlh6t5Bq3+qii/qyjeFADG1azAfBgNVHSMEGDAWgBQv
      rVlh6t5Bq3+qii/qyjeFADG1azAKBggqhkjOPQQDAgNHADBEAiAzkpY78Nkny9pG
      pGS8pHuhmtyjaemKR5tlKRlnrRIJggIgKvUAzRlbfCUAq0cHuOCRPfbD04cCxvu7
      8HdV5vZ4aS4=
      -----END CERTIFICATE-----
    requestheader-allowed-names: '["front-proxy-client"]'
    requestheader-client-ca-file: |
      -----BEGIN CERTIFICATE-----
      MIIB0zCCAXigAwIBAgIBATAKBggqhkjOPQQDAjA/MT0wOwYDVQQDDDRvcmNoZXN0
      cmEgYXV0aG9yaXR5IDU3ZTliYzkyMTI1NGI2NjU0NjNkYTAzZTk0Y2VkYTZiMCAX
      DTcwMDEwMTAwMDAwMFoYDzk5OTkxMjMxMjM1OTU5WjA/MT0wOwYDVQQDDDRvcmNo
      ZXN0cmEgYXV0aG9yaXR5IDU3ZTliYzkyMTI1NGI2NjU0NjNkYTAzZTk0Y2VkYTZi
      MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEi9yyht91F1TNZT9ZUWbd+laMbYIR
      XpxttuCwv/Xl8KNRjHtLJEtYAUxQmJw/JA7y+D4NhaTsQK4MsHeW/sq7z6NjMGEw
      DwYDVR0TAQH/BAUwAwEB/zAOBgNVHQ8BAf8EBAMCAYYwHQYDVR0OBBYEFIgpC5sL
      6etaNwfKcjytqEtqRg9pMB8GA1UdIwQYMBaAFIgpC5sL6etaNwfKcjytqEtqRg9p
      MAoGCCqGSM49BAMCA0kAMEYCIQDLUrDay3NTSvkdIlxpK3NvqWtqvj3NkYh4na+N
      Cp3GLAIhAN1nemFk93fRmrPFWenmouYNs0NRl8jZ/JDOklsQmK6H
      -----END CERTIFICATE-----
    requestheader-extra-headers-prefix: '["X-Remote-Extra-"]'
    requestheader-group-headers: '["X-Remote-Group"]'
    requestheader-uid-headers: '["X-Remote-Uid"]'
    requestheader-username-headers: '["X-Remote-User"]'
  kind: ConfigMap
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    name: extension-apiserver-authentication
    namespace: kube-system
    resourceVersion: "81"
    uid: 5f2595a6-5eec-4beb-91d9-e45df640fb94
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUHr0ija58WeVDzXdXeXp6uuBOusYwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4YWJh
      NGNhNTk5NzRjYTUzYjFhOTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4
      YWJhNGNhNTk5NzRjYTUzYjFhOTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABNja
      CUozuuhU9eYrUc87p1W3DidI0AttaVv+NaflM89pF/q1zeXBIsWJTnKLYayZq5+n
      MXlzuWSveKQxfXeo7byjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBQvrVlh6t5Bq3+qii/qyjeFADG1azAfBgNVHSMEGDAWgBQv
      rVlh6t5Bq3+qii/qyjeFADG1azAKBggqhkjOPQQDAgNHADBEAiAzkpY78Nkny9pG
      pGS8pHuhmtyjaemKR5tlKRlnrRIJggIgKvUAzRlbfCUAq0cHuOCRPfbD04cCxvu7
      8HdV5vZ4aS4=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    name: kube-root-ca.crt
    namespace: kube-system
    resourceVersion: "71"
    uid: ee922691-4fcb-4668-9b63-63f5644af3e6
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUHr0ija58WeVDzXdXeXp6uuBOusYwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4YWJh
      NGNhNTk5NzRjYTUzYjFhOTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSA3N2Y0Mzc2NGY2ZmM4
      YWJhNGNhNTk5NzRjYTUzYjFhOTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABNja
      CUozuuhU9eYrUc87p1W3DidI0AttaVv+NaflM89pF/q1zeXBIsWJTnKLYayZq5+n
      MXlzuWSveKQxfXeo7byjYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBQvrVlh6t5Bq3+qii/qyjeFADG1azAfBgNVHSMEGDAWgBQv
      rVlh6t5Bq3+qii/qyjeFADG1azAKBggqhkjOPQQDAgNHADBEAiAzkpY78Nkny9pG
      pGS8pHuhmtyjaemKR5tlKRlnrRIJggIgKvUAzRlbfCUAq0cHuOCRPfbD04cCxvu7
      8HdV5vZ4aS4=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2026-12-29T12:14:27Z"
    name: kube-root-ca.crt
    namespace: shop
    resourceVersion: "133"
    uid: cded4b02-97b5-41aa-a2ce-3c6fa64e7872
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
    creationTimestamp: "2026-12-29T12:14:27Z"
    name: settings
    namespace: shop
    resourceVersion: "136"
    uid: 287db092-9064-4f59-be43-6c188a13f90d
- apiVersion: v1
  data:
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNyakNDQWxPZ0F3SUJBZ0lVVkJuWTVaand5UU02eWsyREs1c3ZmTUt0WU00d0NnWUlLb1pJemowRUF3SXcKUURFU01CQUdBMVVFQ2d3SlQzSmphR1Z6ZEhKaE1Tb3dLQVlEVlFRRERDRlBjbU5vWlhOMGNtRWdhRzl0WlNCaApkWFJvYjNKcGRIa2dPR0V3TmprNU1UZ3dJQmNOTnpBd01UQXhNREF3TURBd1doZ1BPVGs1T1RFeU16RXlNelU1Ck5UbGFNRUF4RWpBUUJnTlZCQW9NQ1U5eVkyaGxjM1J5WVRFcU1DZ0dBMVVFQXd3aFQzSmphR1Z6ZEhKaElHaHYKYldVZ1lYVjBhRzl5YVhSNUlEaGhNRFk1T1RFNE1Ga3dFd1lIS29aSXpqMENBUVlJS29aSXpqMERBUWNEUWdBRQpFaDU5RUFtMjE5b2N5bXVabmdNbk85ZW95cE13YzlQSkJDTTBMSU1YQXFhRWFwdXUyMkVINlFJSVJKRHV6ZGlUCkQxeHViOUQ0M214U1JUMmo0VVVRamFPQ0FTY3dnZ0VqTUE4R0ExVWRFd0VCL3dRRk1BTUJBZjh3RGdZRFZSMFAKQVFIL0JBUURBZ0dHTUIwR0ExVWREZ1FXQkJTL1hyT1p2dTMyeWNsZmxrUDdXZGZKb0wrbDBqQ0JxZ1lEVlIwZQpBUUgvQklHZk1JR2NvR2d3QzRJSmJHOWpZV3hvYjNOME1BZUNCV3h2WTJGc01BMkNDMnh2WTJGc1pHOXRZV2x1Ck1BV0NBMnhoYmpBR2dnUm9iMjFsTUF1Q0NXaHZiV1V1WVhKd1lUQUdnZ1JqYjNKd01BcUNDR2x1ZEdWeWJtRnMKTUFhQ0JIUmxjM1F3Q1lJSFpYaGhiWEJzWmFFd01BcUhDQUFBQUFBQUFBQUFNQ0tISUFBQUFBQUFBQUFBQUFBQQpBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBTUJNR0ExVWRKUVFNTUFvR0NDc0dBUVVGQndNQk1COEdBMVVkCkl3UVlNQmFBRkw5ZXM1bSs3ZmJKeVYrV1EvdFoxOG1ndjZYU01Bb0dDQ3FHU000OUJBTUNBMGtBTUVZQ0lRREsKdGpLSFVjblFGaGtTNSs0eWRkNWk1OFNpbThLVmxrOWNBTFhnZ2NnT0hRSWhBSmNBYjhESlVTNHE5NFhMWlBOSgo4U1ZFUlNaK240alZCUVNyeUxvZ2JJbXgKLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ1ZUL3dJZEtYOS9tNGUxTlEKSXdwUStFaTB1ZHVxVDZiWmpEQ1g2ZmhhbkhTaFJBTkNBQVFTSG4wUUNiYlgyaHpLYTVtZUF5YzcxNmpLa3pCegowOGtFSXpRc2d4Y0Nwb1JxbTY3YllRZnBBZ2hFa083TjJKTVBYRzV2MFBqZWJGSkZQYVBoUlJDTgotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    creationTimestamp: "2026-12-29T12:14:28Z"
    name: orchestra-home-authority
    namespace: kube-system
    resourceVersion: "266"
    uid: 75a2ec82-05ef-47d3-ba2f-68c8f4cdd9e4
  type: Opaque
- apiVersion: v1
  data:
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJyakNDQVZXZ0F3SUJBZ0lVSDJ3WHhyQ3ZPN2NtNThLa2x6d3I3THZjL05jd0NnWUlLb1pJemowRUF3SXcKS0RFbU1DUUdBMVVFQXd3ZFQzSmphR1Z6ZEhKaElHUmxabUYxYkhRZ1kyVnlkR2xtYVdOaGRHVXdJQmNOTnpBdwpNVEF4TURBd01EQXdXaGdQT1RrNU9URXlNekV5TXpVNU5UbGFNQ2d4SmpBa0JnTlZCQU1NSFU5eVkyaGxjM1J5CllTQmtaV1poZFd4MElHTmxjblJwWm1sallYUmxNRmt3RXdZSEtvWkl6ajBDQVFZSUtvWkl6ajBEQVFjRFFnQUUKYzQrSWNVMDZzT1UreWJwZ0dLMjNLRzMvRTREbW1pbTNLb3RYN2RlWmdmNFpGN3J3TzFyT0o3b2ZVYVdCN1NEcgo3YWVVN2xzK2drRjFod0Y4RCs5UVJLTmJNRmt3REFZRFZSMFRBUUgvQkFJd0FEQU9CZ05WSFE4QkFmOEVCQU1DCkI0QXdIUVlEVlIwT0JCWUVGQU50K2txNllBTkkrT0tVVjVqWFhKeEJhTUdwTUJvR0ExVWRFUVFUTUJHQ0QybHUKWjNKbGMzTXVhVzUyWVd4cFpEQUtCZ2dxaGtqT1BRUURBZ05IQURCRUFpQkZPbDVjT1J3cEVXQ1liclMvVXJxVQp1aTkyblFlZVFIbVFwMzNvWkdHUEp3SWdVbVhNYTA2eExzc0xwUmR1dzR3ZXJ3MXROVWxBci84a3ExelZWcXpKCmRyOD0KLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ1N0V25NNGRVQzhzV296blkKR3ZhNWdXYTRCODZXVkN2WUlkYzg1WW9TclM2aFJBTkNBQVJ6ajRoeFRUcXc1VDdKdW1BWXJiY29iZjhUZ09hYQpLYmNxaTFmdDE1bUIvaGtYdXZBN1dzNG51aDlScFlIdElPdnRwNVR1V3o2Q1FYV0hBWHdQNzFCRQotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    creationTimestamp: "2026-12-29T12:14:28Z"
    name: orchestra-ingress-tls
    namespace: kube-system
    resourceVersion: "264"
    uid: 079bb2ee-5274-4576-a2fd-da700db59210
  type: kubernetes.io/tls
- apiVersion: v1
  data:
    password: czNjcmV0IHdpdGggc3BhY2Vz
  immutable: true
  kind: Secret
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","data":{"password":""},"immutable":true,"kind":"Secret","metadata":{"annotations":{},"name":"door","namespace":"shop"},"type":"Opaque"}
    creationTimestamp: "2026-12-29T12:14:27Z"
    name: door
    namespace: shop
    resourceVersion: "138"
    uid: cc74860b-2b13-4ab5-9a99-6bb210924691
  type: Opaque
- apiVersion: v1
  data:
    ca.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNyakNDQWxPZ0F3SUJBZ0lVVkJuWTVaand5UU02eWsyREs1c3ZmTUt0WU00d0NnWUlLb1pJemowRUF3SXcKUURFU01CQUdBMVVFQ2d3SlQzSmphR1Z6ZEhKaE1Tb3dLQVlEVlFRRERDRlBjbU5vWlhOMGNtRWdhRzl0WlNCaApkWFJvYjNKcGRIa2dPR0V3TmprNU1UZ3dJQmNOTnpBd01UQXhNREF3TURBd1doZ1BPVGs1T1RFeU16RXlNelU1Ck5UbGFNRUF4RWpBUUJnTlZCQW9NQ1U5eVkyaGxjM1J5WVRFcU1DZ0dBMVVFQXd3aFQzSmphR1Z6ZEhKaElHaHYKYldVZ1lYVjBhRzl5YVhSNUlEaGhNRFk1T1RFNE1Ga3dFd1lIS29aSXpqMENBUVlJS29aSXpqMERBUWNEUWdBRQpFaDU5RUFtMjE5b2N5bXVabmdNbk85ZW95cE13YzlQSkJDTTBMSU1YQXFhRWFwdXUyMkVINlFJSVJKRHV6ZGlUCkQxeHViOUQ0M214U1JUMmo0VVVRamFPQ0FTY3dnZ0VqTUE4R0ExVWRFd0VCL3dRRk1BTUJBZjh3RGdZRFZSMFAKQVFIL0JBUURBZ0dHTUIwR0ExVWREZ1FXQkJTL1hyT1p2dTMyeWNsZmxrUDdXZGZKb0wrbDBqQ0JxZ1lEVlIwZQpBUUgvQklHZk1JR2NvR2d3QzRJSmJHOWpZV3hvYjNOME1BZUNCV3h2WTJGc01BMkNDMnh2WTJGc1pHOXRZV2x1Ck1BV0NBMnhoYmpBR2dnUm9iMjFsTUF1Q0NXaHZiV1V1WVhKd1lUQUdnZ1JqYjNKd01BcUNDR2x1ZEdWeWJtRnMKTUFhQ0JIUmxjM1F3Q1lJSFpYaGhiWEJzWmFFd01BcUhDQUFBQUFBQUFBQUFNQ0tISUFBQUFBQUFBQUFBQUFBQQpBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBTUJNR0ExVWRKUVFNTUFvR0NDc0dBUVVGQndNQk1COEdBMVVkCkl3UVlNQmFBRkw5ZXM1bSs3ZmJKeVYrV1EvdFoxOG1ndjZYU01Bb0dDQ3FHU000OUJBTUNBMGtBTUVZQ0lRREsKdGpLSFVjblFGaGtTNSs0eWRkNWk1OFNpbThLVmxrOWNBTFhnZ2NnT0hRSWhBSmNBYjhESlVTNHE5NFhMWlBOSgo4U1ZFUlNaK240alZCUVNyeUxvZ2JJbXgKLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNBVENDQWFlZ0F3SUJBZ0lVVHJOUXdEdUo1WkNDb2ZiTW1mSzgvMXB5RVcwd0NnWUlLb1pJemowRUF3SXcKUURFU01CQUdBMVVFQ2d3SlQzSmphR1Z6ZEhKaE1Tb3dLQVlEVlFRRERDRlBjbU5vWlhOMGNtRWdhRzl0WlNCaApkWFJvYjNKcGRIa2dPR0V3TmprNU1UZ3dIaGNOTWpZeE1qSTRNVEl4TkRJNFdoY05NamN3TXpJNE1USXhOREk0CldqQXRNUkl3RUFZRFZRUUtEQWxQY21Ob1pYTjBjbUV4RnpBVkJnTlZCQU1NRG5Ob2IzQXVhRzl0WlM1aGNuQmgKTUZrd0V3WUhLb1pJemowQ0FRWUlLb1pJemowREFRY0RRZ0FFa0Fuc1czT3JhUE1Rd2g2OERRSWdMcDZmQkhySQpiOGlNNFFLTXZkbnQySWtvWU42OVc5WTY0dGlnQXhjNlR6MkFFWW1MQUJZL2FzamhhN3RwNGE3ZmFhT0JrVENCCmpqQU1CZ05WSFJNQkFmOEVBakFBTUE0R0ExVWREd0VCL3dRRUF3SUhnREFkQmdOVkhRNEVGZ1FVaHFxTEJkdG8KR3ZGNXJLcjNqMk1rSE1jcTA1d3dHUVlEVlIwUkJCSXdFSUlPYzJodmNDNW9iMjFsTG1GeWNHRXdFd1lEVlIwbApCQXd3Q2dZSUt3WUJCUVVIQXdFd0h3WURWUjBqQkJnd0ZvQVV2MTZ6bWI3dDlzbkpYNVpEKzFuWHlhQy9wZEl3CkNnWUlLb1pJemowRUF3SURTQUF3UlFJaEFQa2FiU2Z2NW4vUDQ4cDF2WFdiZ2RoSnh1NVRxeDEyMjdwaEN3RkkKdlErckFpQkt3ZlgzOUFqYkRiK2I0VWhyczRGNnBQZ2ppWFVnVHV1Qks4Z1lyYU1nMWc9PQotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ0UvOXEvMzk5WGdSKzJNNGIKU2ZET3crMksvK01sTG9aVHFSbGpBQitKR0ZXaFJBTkNBQVNRQ2V4YmM2dG84eERDSHJ3TkFpQXVucDhFZXNodgp5SXpoQW95OTJlM1lpU2hnM3IxYjFqcmkyS0FERnpwUFBZQVJpWXNBRmo5cXlPRnJ1Mm5ocnQ5cAotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    annotations:
      orchestra.dev/certificate-sha256: f5128ffc1add10541696b693d7fe6716f1a9d246246ec03d8626bec74de11ba6
      orchestra.dev/issuer: cluster
    creationTimestamp: "2026-12-29T12:14:28Z"
    name: issued-tls
    namespace: shop
    resourceVersion: "267"
    uid: d076b02d-9d04-458d-ada9-fa59dac33aca
  type: kubernetes.io/tls
- apiVersion: v1
  data:
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJxakNDQVZDZ0F3SUJBZ0lVRXQ3U0Y0ZlpYa0k4YWhBWWVCYVNQdnE4SHBjd0NnWUlLb1pJemowRUF3SXcKR3pFWk1CY0dBMVVFQXd3UWMyaHZjQzVsZUdGdGNHeGxMbTl5WnpBZ0Z3MHlOakV5TWpreE1qRTBNamhhR0E4NQpPVFkyTVRJd05ERXlNVFF5T0Zvd0d6RVpNQmNHQTFVRUF3d1FjMmh2Y0M1bGVHRnRjR3hsTG05eVp6QlpNQk1HCkJ5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEEwSUFCQzd3bVRxckptUUJ2VFJDM0tPQUY0RWVwdXVoZ1VwUmszOUsKWCsxVUpaVVFxd1NTTmFVNU1OZ2dmWWVHTlIwWjEzbllNMTZDTjNYSW1yeEh2d0xMaUQyamNEQnVNQjBHQTFVZApEZ1FXQkJSWE5rQlA5M2NPa3lZQ0VrdWVkYnFvQlV2SXdqQWZCZ05WSFNNRUdEQVdnQlJYTmtCUDkzY09reVlDCkVrdWVkYnFvQlV2SXdqQVBCZ05WSFJNQkFmOEVCVEFEQVFIL01Cc0dBMVVkRVFRVU1CS0NFSE5vYjNBdVpYaGgKYlhCc1pTNXZjbWN3Q2dZSUtvWkl6ajBFQXdJRFNBQXdSUUlnSG1zSEJvUk9ua1N1SVNuOGRGR1NaV2FXd3Rrcwp4c3BLT1JMSVZyWUp2QzBDSVFESXBtUERoaDl1QmFqdGxva25xckFDZmNjZk5Tc2NSZmcwVmQ0RkNMeTVOUT09Ci0tLS0tRU5EIENFUlRJRklDQVRFLS0tLS0K
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ2o3TGtRalJIeTRkRXhIbjQKUlRod0M2L2NCZXBURXh6c3QydlFpMmcxWHllaFJBTkNBQVF1OEprNnF5WmtBYjAwUXR5amdCZUJIcWJyb1lGSwpVWk4vU2wvdFZDV1ZFS3NFa2pXbE9URFlJSDJIaGpVZEdkZDUyRE5lZ2pkMXlKcThSNzhDeTRnOQotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    creationTimestamp: "2026-12-29T12:14:28Z"
    name: own-tls
    namespace: shop
    resourceVersion: "270"
    uid: 5e24b9b6-72d6-42df-a42f-95d8b522ea57
  type: kubernetes.io/tls
- apiVersion: v1
  kind: Service
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    labels:
      component: apiserver
      provider: kubernetes
    name: kubernetes
    namespace: default
    resourceVersion: "79"
    uid: d5858724-a018-4c9c-9a59-9cbeb6e84861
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
    creationTimestamp: "2026-12-29T12:14:23Z"
    labels:
      app.kubernetes.io/managed-by: orchestra
      k8s-app: kube-dns
      kubernetes.io/cluster-service: "true"
    name: kube-dns
    namespace: kube-system
    resourceVersion: "80"
    uid: 1304eda6-f31a-4501-9cad-31eb426bca29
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
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"Service","metadata":{"annotations":{},"name":"front","namespace":"shop"},"spec":{"ports":[{"name":"http","nodePort":31080,"port":80,"targetPort":"http"}],"selector":{"app":"front"},"type":"NodePort"}}
    creationTimestamp: "2026-12-29T12:14:27Z"
    name: front
    namespace: shop
    resourceVersion: "139"
    uid: 1ef9534e-5486-4415-9126-b99e7f4d0d76
  spec:
    clusterIP: 10.96.8.104
    clusterIPs:
    - 10.96.8.104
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
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    name: default
    namespace: default
    resourceVersion: "70"
    uid: a95f1259-d79e-48f9-9397-d2e273a37242
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    name: default
    namespace: kube-node-lease
    resourceVersion: "100"
    uid: 45b7e39e-b1d8-408e-ba79-b85330bee81c
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    name: default
    namespace: kube-public
    resourceVersion: "98"
    uid: fe45b64d-4d89-4b8d-a9b2-a89b7252a74b
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    name: default
    namespace: kube-system
    resourceVersion: "69"
    uid: 252d92e8-304d-49a3-9d6b-5a1b29d11ecf
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2026-12-29T12:14:27Z"
    name: default
    namespace: shop
    resourceVersion: "132"
    uid: df534c37-b060-45e2-85d9-31158edbf57a
- apiVersion: apps/v1
  kind: Deployment
  metadata:
    annotations:
      deployment.kubernetes.io/revision: "3"
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apps/v1","kind":"Deployment","metadata":{"annotations":{"kubernetes.io/change-cause":"change 3"},"name":"front","namespace":"shop"},"spec":{"replicas":2,"selector":{"matchLabels":{"app":"front"}},"template":{"metadata":{"labels":{"app":"front"}},"spec":{"containers":[{"command":["python3","-m","http.server","$(PORT)","--bind","$(HOST)"],"env":[{"name":"VERSION","value":"3"},{"name":"DOOR","valueFrom":{"secretKeyRef":{"key":"password","name":"door"}}}],"name":"web","ports":[{"containerPort":8080,"name":"http"}],"readinessProbe":{"periodSeconds":1,"tcpSocket":{"port":"http"}},"resources":{"limits":{"memory":"128Mi"},"requests":{"cpu":"10m","memory":"16Mi"}},"volumeMounts":[{"mountPath":"/etc/shop","name":"conf"},{"mountPath":"/scratch","name":"scratch"}]}],"terminationGracePeriodSeconds":1,"volumes":[{"configMap":{"name":"settings"},"name":"conf"},{"emptyDir":{},"name":"scratch"}]}}}}
      kubernetes.io/change-cause: change 3
    creationTimestamp: "2026-12-29T12:14:27Z"
    generation: 3
    name: front
    namespace: shop
    resourceVersion: "422"
    uid: 68619389-b4b1-4de8-942f-d8d500b8a185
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
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      lastUpdateTime: "2026-12-29T12:14:27Z"
      message: Deployment has minimum availability.
      reason: MinimumReplicasAvailable
      status: "True"
      type: Available
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      lastUpdateTime: "2026-12-29T12:14:31Z"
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
      deployment.kubernetes.io/desired-replicas: "2"
      deployment.kubernetes.io/max-replicas: "3"
      deployment.kubernetes.io/revision: "2"
      kubernetes.io/change-cause: change 2
    creationTimestamp: "2026-12-29T12:14:29Z"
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
      uid: 68619389-b4b1-4de8-942f-d8d500b8a185
    resourceVersion: "419"
    uid: 2cb1590a-b552-47b8-b2a7-a0b3c1b2dc48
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
    creationTimestamp: "2026-12-29T12:14:27Z"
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
      uid: 68619389-b4b1-4de8-942f-d8d500b8a185
    resourceVersion: "346"
    uid: bc30f953-a797-4ae6-974d-9119a75f7d95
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
    creationTimestamp: "2026-12-29T12:14:31Z"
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
      uid: 68619389-b4b1-4de8-942f-d8d500b8a185
    resourceVersion: "401"
    uid: 631ff44d-7d34-439c-8cd5-17afb01c679e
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
    creationTimestamp: "2026-12-29T12:14:27Z"
    generation: 1
    labels:
      app: ticker
    name: ticker
    namespace: shop
    resourceVersion: "160"
    uid: 0b2e82f6-2c6a-48ff-b44f-1d3506e00f2d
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
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apps/v1","kind":"StatefulSet","metadata":{"annotations":{},"name":"db","namespace":"shop"},"spec":{"replicas":1,"selector":{"matchLabels":{"app":"db"}},"serviceName":"db","template":{"metadata":{"labels":{"app":"db"}},"spec":{"containers":[{"command":["sh","run"],"image":"box:1","name":"db","volumeMounts":[{"mountPath":"/data","name":"data"}]}],"terminationGracePeriodSeconds":1}},"volumeClaimTemplates":[{"metadata":{"name":"data"},"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Mi"}}}}]}}
    creationTimestamp: "2026-12-29T12:14:27Z"
    generation: 1
    name: db
    namespace: shop
    resourceVersion: "263"
    uid: 6920a705-8551-422d-876a-8d77f6541fa0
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
    creationTimestamp: "2026-12-29T12:14:27Z"
    generation: 1
    name: each
    namespace: shop
    resourceVersion: "238"
    uid: 3393b7d8-00eb-498a-9578-d30746a80a45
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
- apiVersion: batch/v1
  kind: Job
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"batch/v1","kind":"Job","metadata":{"annotations":{},"name":"twice","namespace":"shop"},"spec":{"completions":2,"template":{"spec":{"containers":[{"command":["true"],"name":"c"}],"restartPolicy":"Never"}}}}
    creationTimestamp: "2026-12-29T12:14:27Z"
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: c247576d-cd2f-4642-b441-3d5fefbb8028
      batch.kubernetes.io/job-name: twice
      controller-uid: c247576d-cd2f-4642-b441-3d5fefbb8028
      job-name: twice
    name: twice
    namespace: shop
    resourceVersion: "253"
    uid: c247576d-cd2f-4642-b441-3d5fefbb8028
  spec:
    backoffLimit: 6
    completionMode: NonIndexed
    completions: 2
    manualSelector: false
    parallelism: 1
    podReplacementPolicy: TerminatingOrFailed
    selector:
      matchLabels:
        batch.kubernetes.io/controller-uid: c247576d-cd2f-4642-b441-3d5fefbb8028
    suspend: false
    template:
      metadata:
        labels:
          batch.kubernetes.io/controller-uid: c247576d-cd2f-4642-b441-3d5fefbb8028
          batch.kubernetes.io/job-name: twice
          controller-uid: c247576d-cd2f-4642-b441-3d5fefbb8028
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
    completionTime: "2026-12-29T12:14:28Z"
    conditions:
    - lastProbeTime: "2026-12-29T12:14:28Z"
      lastTransitionTime: "2026-12-29T12:14:28Z"
      message: Reached expected number of succeeded pods
      reason: CompletionsReached
      status: "True"
      type: SuccessCriteriaMet
    - lastProbeTime: "2026-12-29T12:14:28Z"
      lastTransitionTime: "2026-12-29T12:14:28Z"
      message: Reached expected number of succeeded pods
      reason: CompletionsReached
      status: "True"
      type: Complete
    ready: 0
    startTime: "2026-12-29T12:14:27Z"
    succeeded: 2
    terminating: 0
    uncountedTerminatedPods: {}
- apiVersion: batch/v1
  kind: CronJob
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"batch/v1","kind":"CronJob","metadata":{"annotations":{},"name":"yearly","namespace":"shop"},"spec":{"jobTemplate":{"spec":{"template":{"spec":{"containers":[{"command":["true"],"name":"c"}],"restartPolicy":"Never"}}}},"schedule":"7 3 29 2 *","suspend":true,"timeZone":"Europe/Berlin"}}
    creationTimestamp: "2026-12-29T12:14:27Z"
    generation: 1
    name: yearly
    namespace: shop
    resourceVersion: "189"
    uid: e0443482-40c8-452a-9d42-b20998da33eb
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
    creationTimestamp: "2026-12-29T12:14:27Z"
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
      uid: 6920a705-8551-422d-876a-8d77f6541fa0
    resourceVersion: "183"
    uid: 42abe5c0-d87d-4825-8714-69fedbbe30ed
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
    creationTimestamp: "2026-12-29T12:14:27Z"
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
      uid: 3393b7d8-00eb-498a-9578-d30746a80a45
    resourceVersion: "214"
    uid: 03425ad2-e0fd-48a8-9c81-92d073a8f212
  revision: 1
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"policy/v1","kind":"PodDisruptionBudget","metadata":{"annotations":{},"name":"db","namespace":"shop"},"spec":{"minAvailable":"50%","selector":{"matchLabels":{"app":"db"}}}}
    creationTimestamp: "2026-12-29T12:14:27Z"
    generation: 1
    name: db
    namespace: shop
    resourceVersion: "262"
    uid: 0a5ccf6c-e0f9-4791-b4ac-381d56bac7ad
  spec:
    minAvailable: 50%
    selector:
      matchLabels:
        app: db
  status:
    conditions:
    - lastTransitionTime: "2026-12-29T12:14:27Z"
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
    creationTimestamp: "2026-12-29T12:14:28Z"
    name: pods
    namespace: shop
    resourceVersion: "420"
    uid: 60620ea5-1ee3-475b-9ad7-dd2fde55ae97
  spec:
    hard:
      pods: "50"
  status:
    hard:
      pods: "50"
    used:
      pods: "5"
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      volume.kubernetes.io/selected-node: n1
    creationTimestamp: "2026-12-29T12:14:27Z"
    finalizers:
    - kubernetes.io/pvc-protection
    labels:
      app: db
    name: data-db-0
    namespace: shop
    resourceVersion: "223"
    uid: db24abbd-7afe-4422-992a-e4635ed067df
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 1Mi
    storageClassName: local
    volumeMode: Filesystem
    volumeName: pvc-db24abbd-7afe-4422-992a-e4635ed067df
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
    creationTimestamp: "2026-12-29T12:14:27Z"
    finalizers:
    - kubernetes.io/pvc-protection
    name: disk
    namespace: shop
    resourceVersion: "169"
    uid: 97ba2d5b-b711-4d9e-beba-4b8098baa6fa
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
      orchestra.dev/provided: 1Mi
      orchestra.dev/quota: none
      pv.kubernetes.io/provisioned-by: orchestra.dev/local
    creationTimestamp: "2026-12-29T12:14:27Z"
    finalizers:
    - kubernetes.io/pv-protection
    name: pvc-db24abbd-7afe-4422-992a-e4635ed067df
    resourceVersion: "221"
    uid: 0b9660b7-5e07-42ad-9e52-c5d11b2a808d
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
      uid: db24abbd-7afe-4422-992a-e4635ed067df
    local:
      path: volumes/pvc-db24abbd-7afe-4422-992a-e4635ed067df/data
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
    lastPhaseTransitionTime: "2026-12-29T12:14:27Z"
    phase: Bound
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"rbac.authorization.k8s.io/v1","kind":"RoleBinding","metadata":{"annotations":{},"name":"dev","namespace":"shop"},"roleRef":{"apiGroup":"rbac.authorization.k8s.io","kind":"ClusterRole","name":"edit"},"subjects":[{"apiGroup":"rbac.authorization.k8s.io","kind":"Group","name":"dev"}]}
    creationTimestamp: "2026-12-29T12:14:28Z"
    name: dev
    namespace: shop
    resourceVersion: "244"
    uid: abd7e1cf-1ecd-4da1-997d-4d0b80561f32
  roleRef:
    apiGroup: rbac.authorization.k8s.io
    kind: ClusterRole
    name: edit
  subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: dev
- apiVersion: scheduling.k8s.io/v1
  kind: PriorityClass
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"scheduling.k8s.io/v1","kind":"PriorityClass","metadata":{"annotations":{},"name":"high"},"value":1000}
    creationTimestamp: "2026-12-29T12:14:27Z"
    generation: 1
    name: high
    resourceVersion: "148"
    uid: 9b05a0d1-48d0-42ca-a210-bb7fa4c8e158
  preemptionPolicy: PreemptLowerPriority
  value: 1000
- apiVersion: scheduling.k8s.io/v1
  description: For pods that the cluster needs.
  kind: PriorityClass
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    generation: 1
    name: system-cluster-critical
    resourceVersion: "41"
    uid: 0a2a561f-f412-40e9-82ef-7f76fe94e2a6
  preemptionPolicy: PreemptLowerPriority
  value: 2000000000
- apiVersion: scheduling.k8s.io/v1
  description: For pods that their node needs.
  kind: PriorityClass
  metadata:
    creationTimestamp: "2026-12-29T12:14:23Z"
    generation: 1
    name: system-node-critical
    resourceVersion: "14"
    uid: f10698af-138a-4730-9d80-e7cdc6bb8b18
  preemptionPolicy: PreemptLowerPriority
  value: 2000001000
- apiVersion: node.k8s.io/v1
  handler: plain
  kind: RuntimeClass
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"node.k8s.io/v1","handler":"plain","kind":"RuntimeClass","metadata":{"annotations":{},"name":"plain"}}
    creationTimestamp: "2026-12-29T12:14:27Z"
    name: plain
    resourceVersion: "154"
    uid: fdca94e6-f159-4b87-a869-8cbc57559225
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"annotations":{},"name":"lock","namespace":"shop"},"spec":{"holderIdentity":"somebody","leaseDurationSeconds":15}}
    creationTimestamp: "2026-12-29T12:14:27Z"
    name: lock
    namespace: shop
    resourceVersion: "158"
    uid: fec926ab-2d3a-47f0-8ace-0292e9bbbd27
  spec:
    holderIdentity: somebody
    leaseDurationSeconds: 15
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      kubernetes.io/config.hash: proxy122d7f94fc2aff9476961db3e64
      kubernetes.io/config.mirror: proxy122d7f94fc2aff9476961db3e64
      kubernetes.io/config.source: file
      orchestra.dev/haproxy-version: "2.6"
    creationTimestamp: "2026-12-29T12:14:29Z"
    generation: 1
    labels:
      app.kubernetes.io/name: orchestra-proxy
    name: orchestra-proxy-n1
    namespace: kube-system
    resourceVersion: "274"
    uid: 47c50c8a-2aa6-4dfa-9a20-d5226e644428
  spec:
    automountServiceAccountToken: false
    containers:
    - command:
      - /usr/sbin/haproxy
      - -W
      - -db
      - -C
      - /var/tmp/released/n1/proxy/state/current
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
      - mountPath: /var/tmp/released/n1/proxy/state
        name: state
      workingDir: /var/tmp/released/n1/proxy/state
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
  status:
    conditions:
    - lastTransitionTime: "2026-12-29T12:14:29Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-29T12:14:29Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-29T12:14:29Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-29T12:14:29Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    containerStatuses:
    - allocatedResources:
        cpu: 100m
      containerID: orchestra://proxy122d7f94fc2aff9476961db3e64/haproxy/1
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
          startedAt: "2026-12-29T12:14:28Z"
      stopSignal: SIGUSR1
      volumeMounts:
      - mountPath: /var/tmp/released/n1/proxy/state
        name: state
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Running
    podIP: 127.84.0.11
    podIPs:
    - ip: 127.84.0.11
    qosClass: Burstable
    startTime: "2026-12-29T12:14:28Z"
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      orchestra.dev/at-most-one: pinned
    creationTimestamp: "2026-12-29T12:14:27Z"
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
      uid: 6920a705-8551-422d-876a-8d77f6541fa0
    resourceVersion: "260"
    uid: 5fbe0436-224c-4f82-847b-f5cbb70ff755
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
        name: kube-api-access-tnh5l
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
    - name: kube-api-access-tnh5l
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
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://5fbe0436-224c-4f82-847b-f5cbb70ff755/db/1
      image: box:1
      imageID: box@sha256:466277685659c241a638b308487b0bed891a40560b9236286dab9a4621bca052
      name: db
      ready: true
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2026-12-29T12:14:28Z"
      volumeMounts:
      - mountPath: /data
        name: data
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.7
    podIPs:
    - ip: 10.244.0.7
    qosClass: BestEffort
    startTime: "2026-12-29T12:14:27Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-29T12:14:27Z"
    generateName: each-
    generation: 1
    labels:
      app: each
      controller-revision-hash: l948bp6nr5
      pod-template-generation: "1"
    name: each-gqhgc
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: DaemonSet
      name: each
      uid: 3393b7d8-00eb-498a-9578-d30746a80a45
    resourceVersion: "235"
    uid: 3c894077-6157-445d-bd3b-88ff92d98426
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
        name: kube-api-access-c5k5k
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
    - name: kube-api-access-c5k5k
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
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://3c894077-6157-445d-bd3b-88ff92d98426/c/1
      image: ""
      imageID: ""
      name: c
      ready: true
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2026-12-29T12:14:28Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.8
    podIPs:
    - ip: 10.244.0.8
    qosClass: BestEffort
    startTime: "2026-12-29T12:14:28Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-29T12:14:31Z"
    generateName: front-qc2chvw6g4-
    generation: 1
    labels:
      app: front
      pod-template-hash: qc2chvw6g4
    name: front-qc2chvw6g4-726v9
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicaSet
      name: front-qc2chvw6g4
      uid: 631ff44d-7d34-439c-8cd5-17afb01c679e
    resourceVersion: "366"
    uid: bdc2a2e1-d8a4-4218-80cc-c521d1023460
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
        name: kube-api-access-nfdvh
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
    - name: kube-api-access-nfdvh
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
    - lastTransitionTime: "2026-12-29T12:14:31Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-29T12:14:31Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-29T12:14:31Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-29T12:14:31Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2026-12-29T12:14:31Z"
      status: "True"
      type: PodScheduled
    containerStatuses:
    - allocatedResources:
        cpu: 10m
        memory: 16Mi
      containerID: orchestra://bdc2a2e1-d8a4-4218-80cc-c521d1023460/web/1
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
          startedAt: "2026-12-29T12:14:31Z"
      volumeMounts:
      - mountPath: /etc/shop
        name: conf
      - mountPath: /scratch
        name: scratch
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.12
    podIPs:
    - ip: 10.244.0.12
    qosClass: Burstable
    startTime: "2026-12-29T12:14:31Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-29T12:14:31Z"
    generateName: front-qc2chvw6g4-
    generation: 1
    labels:
      app: front
      pod-template-hash: qc2chvw6g4
    name: front-qc2chvw6g4-hwfx9
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicaSet
      name: front-qc2chvw6g4
      uid: 631ff44d-7d34-439c-8cd5-17afb01c679e
    resourceVersion: "400"
    uid: 5d59335f-c3f8-416e-be5a-2b3112d0c8cb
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
        name: kube-api-access-q25t6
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
    - name: kube-api-access-q25t6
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
    - lastTransitionTime: "2026-12-29T12:14:31Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-29T12:14:31Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-29T12:14:31Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-29T12:14:31Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2026-12-29T12:14:31Z"
      status: "True"
      type: PodScheduled
    containerStatuses:
    - allocatedResources:
        cpu: 10m
        memory: 16Mi
      containerID: orchestra://5d59335f-c3f8-416e-be5a-2b3112d0c8cb/web/1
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
          startedAt: "2026-12-29T12:14:31Z"
      volumeMounts:
      - mountPath: /etc/shop
        name: conf
      - mountPath: /scratch
        name: scratch
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.13
    podIPs:
    - ip: 10.244.0.13
    qosClass: Burstable
    startTime: "2026-12-29T12:14:31Z"
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"Pod","metadata":{"annotations":{"orchestra.dev/at-most-one":"true"},"name":"once","namespace":"shop"},"spec":{"containers":[{"command":["sh","-c","echo done; exit 3"],"name":"c"}],"restartPolicy":"Never"}}
      orchestra.dev/at-most-one: "true"
    creationTimestamp: "2026-12-29T12:14:27Z"
    generation: 1
    name: once
    namespace: shop
    resourceVersion: "194"
    uid: 139e3e3e-ed7e-468c-8c4c-c8506acc7a08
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
        name: kube-api-access-frq77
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
    - name: kube-api-access-frq77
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
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      reason: PodFailed
      status: "False"
      type: Ready
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      reason: PodFailed
      status: "False"
      type: ContainersReady
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://139e3e3e-ed7e-468c-8c4c-c8506acc7a08/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://139e3e3e-ed7e-468c-8c4c-c8506acc7a08/c/1
          exitCode: 3
          finishedAt: "2026-12-29T12:14:27Z"
          reason: Error
          startedAt: "2026-12-29T12:14:27Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Failed
    podIP: 10.244.0.5
    podIPs:
    - ip: 10.244.0.5
    qosClass: BestEffort
    startTime: "2026-12-29T12:14:27Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-29T12:14:27Z"
    generateName: ticker-
    generation: 1
    labels:
      app: ticker
    name: ticker-blgjt
    namespace: shop
    ownerReferences:
    - apiVersion: v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicationController
      name: ticker
      uid: 0b2e82f6-2c6a-48ff-b44f-1d3506e00f2d
    resourceVersion: "157"
    uid: bd431264-7f72-4f42-9215-f3479a2636df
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
        name: kube-api-access-h7w47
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
    - name: kube-api-access-h7w47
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
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://bd431264-7f72-4f42-9215-f3479a2636df/t/1
      image: ""
      imageID: ""
      name: t
      ready: true
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2026-12-29T12:14:27Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Running
    podIP: 10.244.0.2
    podIPs:
    - ip: 10.244.0.2
    qosClass: BestEffort
    startTime: "2026-12-29T12:14:27Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-29T12:14:27Z"
    generateName: twice-
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: c247576d-cd2f-4642-b441-3d5fefbb8028
      batch.kubernetes.io/job-name: twice
      controller-uid: c247576d-cd2f-4642-b441-3d5fefbb8028
      job-name: twice
    name: twice-hmlml
    namespace: shop
    ownerReferences:
    - apiVersion: batch/v1
      blockOwnerDeletion: true
      controller: true
      kind: Job
      name: twice
      uid: c247576d-cd2f-4642-b441-3d5fefbb8028
    resourceVersion: "245"
    uid: a3018355-4639-41f2-b5aa-6505f5501bef
  spec:
    containers:
    - command:
      - "true"
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-d7rpd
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
    - name: kube-api-access-d7rpd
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
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: Ready
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: ContainersReady
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://a3018355-4639-41f2-b5aa-6505f5501bef/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://a3018355-4639-41f2-b5aa-6505f5501bef/c/1
          exitCode: 0
          finishedAt: "2026-12-29T12:14:27Z"
          reason: Completed
          startedAt: "2026-12-29T12:14:27Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Succeeded
    podIP: 10.244.0.6
    podIPs:
    - ip: 10.244.0.6
    qosClass: BestEffort
    startTime: "2026-12-29T12:14:27Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2026-12-29T12:14:28Z"
    generateName: twice-
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: c247576d-cd2f-4642-b441-3d5fefbb8028
      batch.kubernetes.io/job-name: twice
      controller-uid: c247576d-cd2f-4642-b441-3d5fefbb8028
      job-name: twice
    name: twice-jnlhh
    namespace: shop
    ownerReferences:
    - apiVersion: batch/v1
      blockOwnerDeletion: true
      controller: true
      kind: Job
      name: twice
      uid: c247576d-cd2f-4642-b441-3d5fefbb8028
    resourceVersion: "252"
    uid: e207f8f3-39a5-4566-9a83-ad72c9674604
  spec:
    containers:
    - command:
      - "true"
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-5z9h2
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
    - name: kube-api-access-5z9h2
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
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "True"
      type: Initialized
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: Ready
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: ContainersReady
    - lastTransitionTime: "2026-12-29T12:14:28Z"
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://e207f8f3-39a5-4566-9a83-ad72c9674604/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://e207f8f3-39a5-4566-9a83-ad72c9674604/c/1
          exitCode: 0
          finishedAt: "2026-12-29T12:14:28Z"
          reason: Completed
          startedAt: "2026-12-29T12:14:28Z"
    hostIP: 127.84.0.11
    hostIPs:
    - ip: 127.84.0.11
    observedGeneration: 1
    phase: Succeeded
    podIP: 10.244.0.9
    podIPs:
    - ip: 10.244.0.9
    qosClass: BestEffort
    startTime: "2026-12-29T12:14:28Z"
- apiVersion: v1
  kind: Node
  metadata:
    annotations:
      orchestra.dev/agent-labels: kubernetes.io/arch,kubernetes.io/hostname,kubernetes.io/os,orchestra.dev/cgroups,orchestra.dev/libc,orchestra.dev/network,orchestra.dev/python,orchestra.dev/runtime,orchestra.dev/user-namespaces
    creationTimestamp: "2026-12-29T12:14:24Z"
    labels:
      kubernetes.io/arch: amd64
      kubernetes.io/hostname: n1
      kubernetes.io/os: linux
      orchestra.dev/cgroups: v1
      orchestra.dev/libc: glibc-2.36
      orchestra.dev/network: pods
      orchestra.dev/python: "3.11"
      orchestra.dev/runtime: namespaces
      orchestra.dev/user-namespaces: "true"
    name: n1
    resourceVersion: "258"
    uid: a846ac81-ce48-4628-8f7d-dfad140ad99d
  spec:
    podCIDR: 10.244.0.0/24
    podCIDRs:
    - 10.244.0.0/24
  status:
    addresses:
    - address: 127.84.0.11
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
    - lastHeartbeatTime: "2026-12-29T12:14:24Z"
      lastTransitionTime: "2026-12-29T12:14:24Z"
      message: the agent has sufficient memory available
      reason: AgentHasSufficientMemory
      status: "False"
      type: MemoryPressure
    - lastHeartbeatTime: "2026-12-29T12:14:24Z"
      lastTransitionTime: "2026-12-29T12:14:24Z"
      message: the agent has no disk pressure
      reason: AgentHasNoDiskPressure
      status: "False"
      type: DiskPressure
    - lastHeartbeatTime: "2026-12-29T12:14:24Z"
      lastTransitionTime: "2026-12-29T12:14:24Z"
      message: the agent has sufficient PID available
      reason: AgentHasSufficientPID
      status: "False"
      type: PIDPressure
    - lastHeartbeatTime: "2026-12-29T12:14:24Z"
      lastTransitionTime: "2026-12-29T12:14:24Z"
      message: the machine has the address 127.84.0.11
      reason: AddressIsHere
      status: "False"
      type: NetworkUnavailable
    - lastHeartbeatTime: "2026-12-29T12:14:24Z"
      lastTransitionTime: "2026-12-29T12:14:24Z"
      message: pods get addresses of 10.244.0.0/24 with MTU 1500, and reach other nodes by plain routes; nftables serves Services
      reason: Routes
      status: "True"
      type: PodNetwork
    - lastHeartbeatTime: "2026-12-29T12:14:24Z"
      lastTransitionTime: "2026-12-29T12:14:24Z"
      message: nftables enforces network policies
      reason: Nftables
      status: "True"
      type: PoliciesEnforced
    - lastHeartbeatTime: "2026-12-29T12:14:24Z"
      lastTransitionTime: "2026-12-29T12:14:24Z"
      message: containers have namespaces
      reason: NamespacesInUse
      status: "True"
      type: PodsIsolated
    - lastHeartbeatTime: "2026-12-29T12:14:24Z"
      lastTransitionTime: "2026-12-29T12:14:24Z"
      message: control groups hold pods to their limits
      reason: ControlGroupsInUse
      status: "True"
      type: LimitsEnforced
    - lastHeartbeatTime: "2026-12-29T12:14:24Z"
      lastTransitionTime: "2026-12-29T12:14:24Z"
      message: the agent's session is open
      reason: AgentReady
      status: "True"
      type: Ready
    images:
    - names:
      - box@sha256:466277685659c241a638b308487b0bed891a40560b9236286dab9a4621bca052
      - box:1
      sizeBytes: 102
    nodeInfo:
      architecture: amd64
      bootID: ec98643c-aaba-4e24-8687-e335336dfd59
      containerRuntimeVersion: orchestra-namespaces://0.5.0.dev0
      kernelVersion: 7.3.0-fc-v793
      kubeProxyVersion: v1.34.3+orchestra.0.5.0.dev0
      kubeletVersion: v1.34.3+orchestra.0.5.0.dev0
      machineID: "00000000000000000000000000000500"
      operatingSystem: linux
      osImage: Debian GNU/Linux 12 (bookworm)
      systemUUID: ""
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"annotations":{"orchestra.dev/certificate":"cluster"},"name":"issued","namespace":"shop"},"spec":{"rules":[{"host":"shop.home.arpa","http":{"paths":[{"backend":{"service":{"name":"front","port":{"name":"http"}}},"path":"/","pathType":"Prefix"}]}}],"tls":[{"hosts":["shop.home.arpa"],"secretName":"issued-tls"}]}}
      orchestra.dev/certificate: cluster
      orchestra.dev/certificate-status: '[{"secret":"issued-tls","hosts":["shop.home.arpa"],"issuer":"cluster","begins":1798460068,"expires":1806236068,"next":1803615020}]'
    creationTimestamp: "2026-12-29T12:14:28Z"
    generation: 1
    name: issued
    namespace: shop
    resourceVersion: "276"
    uid: d64310cd-b0ad-4385-82cb-8ea935f85b22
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
      - ip: 127.84.0.11
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"annotations":{},"name":"own","namespace":"shop"},"spec":{"rules":[{"host":"shop.example.org","http":{"paths":[{"backend":{"service":{"name":"front","port":{"name":"http"}}},"path":"/","pathType":"Prefix"}]}}],"tls":[{"hosts":["shop.example.org"],"secretName":"own-tls"}]}}
    creationTimestamp: "2026-12-29T12:14:28Z"
    generation: 1
    name: own
    namespace: shop
    resourceVersion: "275"
    uid: bec879dd-16ff-4e69-a972-d0d5434003e7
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
      - ip: 127.84.0.11
- apiVersion: networking.k8s.io/v1
  kind: IngressClass
  metadata:
    annotations:
      ingressclass.kubernetes.io/is-default-class: "true"
    creationTimestamp: "2026-12-29T12:14:23Z"
    generation: 1
    name: orchestra
    resourceVersion: "13"
    uid: 461fc85c-7b43-401f-b6fd-433e8eb865c4
  spec:
    controller: orchestra.dev/ingress
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition","metadata":{"annotations":{},"name":"widgets.example.com"},"spec":{"group":"example.com","names":{"kind":"Widget","plural":"widgets","shortNames":["wg"]},"scope":"Namespaced","versions":[{"additionalPrinterColumns":[{"jsonPath":".spec.size","name":"Size","type":"integer"}],"name":"v1","schema":{"openAPIV3Schema":{"properties":{"spec":{"properties":{"color":{"default":"grün","type":"string"},"parts":{"items":{"type":"string"},"type":"array","x-kubernetes-list-type":"set"},"size":{"type":"integer"}},"type":"object","x-kubernetes-validations":[{"message":"a widget cannot shrink","rule":"self.size >= oldSelf.size"}]},"status":{"properties":{"phase":{"type":"string"}},"type":"object"}},"type":"object"}},"served":true,"storage":true,"subresources":{"status":{}}}]}}
    creationTimestamp: "2026-12-29T12:14:27Z"
    generation: 1
    name: widgets.example.com
    resourceVersion: "135"
    uid: dd9437bd-0776-478e-a496-7b14f5cb0ad5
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
    - lastTransitionTime: "2026-12-29T12:14:27Z"
      message: no conflicts found
      reason: NoConflicts
      status: "True"
      type: NamesAccepted
    - lastTransitionTime: "2026-12-29T12:14:27Z"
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
    creationTimestamp: "2026-12-29T12:14:28Z"
    generation: 1
    name: first
    namespace: shop
    resourceVersion: "423"
    uid: dda52916-011f-466e-86a6-b08e893ae5f2
  spec:
    color: grün
    parts:
    - bolt
    - nut
    size: 3
  status:
    phase: Built
kind: List
metadata:
  resourceVersion: ""
