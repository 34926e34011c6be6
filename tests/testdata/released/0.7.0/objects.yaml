apiVersion: v1
items:
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2027-01-04T22:07:48Z"
    labels:
      kubernetes.io/metadata.name: default
    name: default
    resourceVersion: "7"
    uid: f4f52793-df3b-488f-80bb-7d02a0333986
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    labels:
      kubernetes.io/metadata.name: kube-node-lease
    name: kube-node-lease
    resourceVersion: "81"
    uid: f110c3f9-5e10-460f-ba58-f954de324dcd
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    labels:
      kubernetes.io/metadata.name: kube-public
    name: kube-public
    resourceVersion: "59"
    uid: 9c830297-6cbd-4ea1-be88-2a0bfd0c601c
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2027-01-04T22:07:48Z"
    labels:
      kubernetes.io/metadata.name: kube-system
    name: kube-system
    resourceVersion: "9"
    uid: 13bf2bd0-269e-44ff-afd6-86e40730a953
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  kind: Namespace
  metadata:
    creationTimestamp: "2027-01-04T22:07:53Z"
    labels:
      kubernetes.io/metadata.name: notes
    name: notes
    resourceVersion: "462"
    uid: 641af648-fdb0-45d8-8cfc-90b249fb3510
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    labels:
      kubernetes.io/metadata.name: shop
    name: shop
    resourceVersion: "147"
    uid: 49d6f5cd-154a-4645-aa7b-32ed73651554
  spec:
    finalizers:
    - kubernetes
  status:
    phase: Active
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUUTm6zl6IigiEvouKiKuYxv49atAwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEyOTdl
      NjFhNmVlODc0OTQwNDk1ZTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEy
      OTdlNjFhNmVlODc0OTQwNDk1ZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABC5n
      lFLymJRL7doeoNwpd0COIn3fb925K0Y0ai+tDRxzpyIRnFhG1GdF+LBFRE7pELmR
      gzJayduT2A+dc0YCnE+jYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTTOHdmVlgDkcoBv6aGQUKwdjH+2zAfBgNVHSMEGDAWgBTT
      OHdmVlgDkcoBv6aGQUKwdjH+2zAKBggqhkjOPQQDAgNHADBEAiAPEuPndWFm48Om
      nA8AyWQum186FSG+iToDVbK4ZsPprgIgSBVacbvcnJDn/emLM9zJ9/EcPNz6wSGe
      AmTar2idNyQ=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    name: kube-root-ca.crt
    namespace: default
    resourceVersion: "57"
    uid: be9912e4-0736-455f-893f-d6e7218f1d7a
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUUTm6zl6IigiEvouKiKuYxv49atAwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEyOTdl
      NjFhNmVlODc0OTQwNDk1ZTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEy
      OTdlNjFhNmVlODc0OTQwNDk1ZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABC5n
      lFLymJRL7doeoNwpd0COIn3fb925K0Y0ai+tDRxzpyIRnFhG1GdF+LBFRE7pELmR
      gzJayduT2A+dc0YCnE+jYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTTOHdmVlgDkcoBv6aGQUKwdjH+2zAfBgNVHSMEGDAWgBTT
      OHdmVlgDkcoBv6aGQUKwdjH+2zAKBggqhkjOPQQDAgNHADBEAiAPEuPndWFm48Om
      nA8AyWQum186FSG+iToDVbK4ZsPprgIgSBVacbvcnJDn/emLM9zJ9/EcPNz6wSGe
      AmTar2idNyQ=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    name: kube-root-ca.crt
    namespace: kube-node-lease
    resourceVersion: "115"
    uid: 20d74e21-7015-4c0d-95e8-f53ffcfd202f
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUUTm6zl6IigiEvouKiKuYxv49atAwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEyOTdl
      NjFhNmVlODc0OTQwNDk1ZTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEy
      OTdlNjFhNmVlODc0OTQwNDk1ZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABC5n
      lFLymJRL7doeoNwpd0COIn3fb925K0Y0ai+tDRxzpyIRnFhG1GdF+LBFRE7pELmR
      gzJayduT2A+dc0YCnE+jYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTTOHdmVlgDkcoBv6aGQUKwdjH+2zAfBgNVHSMEGDAWgBTT
      OHdmVlgDkcoBv6aGQUKwdjH+2zAKBggqhkjOPQQDAgNHADBEAiAPEuPndWFm48Om
      nA8AyWQum186FSG+iToDVbK4ZsPprgIgSBVacbvcnJDn/emLM9zJ9/EcPNz6wSGe
      AmTar2idNyQ=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    name: kube-root-ca.crt
    namespace: kube-public
    resourceVersion: "112"
    uid: 8a9f293c-2905-4b00-8685-4fd2b0e88cc5
- apiVersion: v1
  data:
    client-ca-file: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUUTm6zl6IigiEvouKiKuYxv49atAwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEyOTdl
      NjFhNmVlODc0OTQwNDk1ZTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEy
      OTdlNjFhNmVlODc0OTQwNDk1ZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABC5n
      lFLymJRL7doeoNwpd0COIn3fb925K0Y0ai+tDRxzpyIRnFhG1GdF+LBFRE7pELmR
      gzJayduT2A+dc0YCnE+jYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTTOHdmVlgDkcoBv6aGQUKwdjH+2zAfBgNVHSMEGDAWgBTT
      OHdmVlgDkcoBv6aGQUKwdjH+2zAKBggqhkjOPQQDAgNHADBEAiAPEuPndWFm48Om
      nA8AyWQum186FSG+iToDVbK4ZsPprgIgSBVacbvcnJDn/emLM9zJ9/EcPNz6wSGe
      AmTar2idNyQ=
      -----END CERTIFICATE-----
    requestheader-allowed-names: '["front-proxy-client"]'
    requestheader-client-ca-file: |
      -----BEGIN CERTIFICATE-----
      MIIB0TCCAXigAwIBAgIBATAKBggqhkjOPQQDAjA/MT0wOwYDVQQDDDRvcmNoZXN0
      cmEgYXV0aG9yaXR5IDkxZmJiMDU5MzRiN2EyOGNkZDFjYjc0NGM2OGVhY2ZlMCAX
      DTcwMDEwMTAwMDAwMFoYDzk5OTkxMjMxMjM1OTU5WjA/MT0wOwYDVQQDDDRvcmNo
      ZXN0cmEgYXV0aG9yaXR5IDkxZmJiMDU5MzRiN2EyOGNkZDFjYjc0NGM2OGVhY2Zl
      MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEYEmHJ1yQr180Xtz6cMEjYwB16Xpv
      M1HkXmfm1vKXF2WpDWKDOT0778TAgdTjx1sdPImeM7ni4yxq7xZmKt+PRqNjMGEw
      DwYDVR0TAQH/BAUwAwEB/zAOBgNVHQ8BAf8EBAMCAYYwHQYDVR0OBBYEFEjOKPam
      YCvC59ETdTAX+xPH9IccMB8GA1UdIwQYMBaAFEjOKPamYCvC59ETdTAX+xPH9Icc
      MAoGCCqGSM49BAMCA0cAMEQCIEtjerGrK4mrEK6ZTgLdYoY8oX1js/vzPjhnCcJd
      kO9UAiBvXh/UGrN8fKtTVoXh6Tscwss9xKm0j5PgbfIFy+1aRQ==
      -----END CERTIFICATE-----
    requestheader-extra-headers-prefix: '["X-Remote-Extra-"]'
    requestheader-group-headers: '["X-Remote-Group"]'
    requestheader-uid-headers: '["X-Remote-Uid"]'
    requestheader-username-headers: '["X-Remote-User"]'
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    name: extension-apiserver-authentication
    namespace: kube-system
    resourceVersion: "77"
    uid: 69c019e4-a3d0-4a62-a60f-f95bea376d9e
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUUTm6zl6IigiEvouKiKuYxv49atAwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEyOTdl
      NjFhNmVlODc0OTQwNDk1ZTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEy
      OTdlNjFhNmVlODc0OTQwNDk1ZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABC5n
      lFLymJRL7doeoNwpd0COIn3fb925K0Y0ai+tDRxzpyIRnFhG1GdF+LBFRE7pELmR
      gzJayduT2A+dc0YCnE+jYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTTOHdmVlgDkcoBv6aGQUKwdjH+2zAfBgNVHSMEGDAWgBTT
      OHdmVlgDkcoBv6aGQUKwdjH+2zAKBggqhkjOPQQDAgNHADBEAiAPEuPndWFm48Om
      nA8AyWQum186FSG+iToDVbK4ZsPprgIgSBVacbvcnJDn/emLM9zJ9/EcPNz6wSGe
      AmTar2idNyQ=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    name: kube-root-ca.crt
    namespace: kube-system
    resourceVersion: "56"
    uid: f9c6e975-e7af-459c-8e16-e929bb51a5bd
- apiVersion: v1
  data:
    mutes: |
      ci job 0
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-04T22:07:56Z"
    name: orchestra-notify-mutes
    namespace: kube-system
    resourceVersion: "551"
    uid: 57d5260d-02ab-416a-a998-5603410658f6
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUUTm6zl6IigiEvouKiKuYxv49atAwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEyOTdl
      NjFhNmVlODc0OTQwNDk1ZTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEy
      OTdlNjFhNmVlODc0OTQwNDk1ZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABC5n
      lFLymJRL7doeoNwpd0COIn3fb925K0Y0ai+tDRxzpyIRnFhG1GdF+LBFRE7pELmR
      gzJayduT2A+dc0YCnE+jYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTTOHdmVlgDkcoBv6aGQUKwdjH+2zAfBgNVHSMEGDAWgBTT
      OHdmVlgDkcoBv6aGQUKwdjH+2zAKBggqhkjOPQQDAgNHADBEAiAPEuPndWFm48Om
      nA8AyWQum186FSG+iToDVbK4ZsPprgIgSBVacbvcnJDn/emLM9zJ9/EcPNz6wSGe
      AmTar2idNyQ=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-04T22:07:53Z"
    name: kube-root-ca.crt
    namespace: notes
    resourceVersion: "464"
    uid: ffccb566-0b9b-49d9-ac13-2c5719c2cb05
- apiVersion: v1
  data:
    ca.crt: |
      -----BEGIN CERTIFICATE-----
      MIIB5DCCAYugAwIBAgIUUTm6zl6IigiEvouKiKuYxv49atAwCgYIKoZIzj0EAwIw
      PzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEyOTdl
      NjFhNmVlODc0OTQwNDk1ZTAgFw03MDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1
      OVowPzE9MDsGA1UEAww0b3JjaGVzdHJhIGF1dGhvcml0eSBhNDRhMmI4MjY5OGEy
      OTdlNjFhNmVlODc0OTQwNDk1ZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABC5n
      lFLymJRL7doeoNwpd0COIn3fb925K0Y0ai+tDRxzpyIRnFhG1GdF+LBFRE7pELmR
      gzJayduT2A+dc0YCnE+jYzBhMA8GA1UdEwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQD
      AgGGMB0GA1UdDgQWBBTTOHdmVlgDkcoBv6aGQUKwdjH+2zAfBgNVHSMEGDAWgBTT
      OHdmVlgDkcoBv6aGQUKwdjH+2zAKBggqhkjOPQQDAgNHADBEAiAPEuPndWFm48Om
      nA8AyWQum186FSG+iToDVbK4ZsPprgIgSBVacbvcnJDn/emLM9zJ9/EcPNz6wSGe
      AmTar2idNyQ=
      -----END CERTIFICATE-----
  kind: ConfigMap
  metadata:
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: kube-root-ca.crt
    namespace: shop
    resourceVersion: "149"
    uid: 0c26d59c-cf01-4a78-8bf3-9a7d8ad56317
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: settings
    namespace: shop
    resourceVersion: "152"
    uid: 23936e68-893b-4e06-b666-6b8c72383255
- apiVersion: v1
  data:
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNyRENDQWxPZ0F3SUJBZ0lVTkx1NVZEUExnWFMyaWx5ZzVuR3VIQ2hIYlJzd0NnWUlLb1pJemowRUF3SXcKUURFU01CQUdBMVVFQ2d3SlQzSmphR1Z6ZEhKaE1Tb3dLQVlEVlFRRERDRlBjbU5vWlhOMGNtRWdhRzl0WlNCaApkWFJvYjNKcGRIa2dOVFZtTVdZeU1UVXdJQmNOTnpBd01UQXhNREF3TURBd1doZ1BPVGs1T1RFeU16RXlNelU1Ck5UbGFNRUF4RWpBUUJnTlZCQW9NQ1U5eVkyaGxjM1J5WVRFcU1DZ0dBMVVFQXd3aFQzSmphR1Z6ZEhKaElHaHYKYldVZ1lYVjBhRzl5YVhSNUlEVTFaakZtTWpFMU1Ga3dFd1lIS29aSXpqMENBUVlJS29aSXpqMERBUWNEUWdBRQo3Nnp6dzU4TUQrVWw2a1JRVFBocC9oZTJGRGhKYnJub3pjcCtkNWl2citCM2o5WVFSZDJOc2dRaEI3SW9MVTF4ClpMZ2lXcWFlQW1nOGFMTWlleCtLMUtPQ0FTY3dnZ0VqTUE4R0ExVWRFd0VCL3dRRk1BTUJBZjh3RGdZRFZSMFAKQVFIL0JBUURBZ0dHTUIwR0ExVWREZ1FXQkJTQ0haNUJXZjJaNm8yMzAxdE0vL2c0eDNnRnFUQ0JxZ1lEVlIwZQpBUUgvQklHZk1JR2NvR2d3QzRJSmJHOWpZV3hvYjNOME1BZUNCV3h2WTJGc01BMkNDMnh2WTJGc1pHOXRZV2x1Ck1BV0NBMnhoYmpBR2dnUm9iMjFsTUF1Q0NXaHZiV1V1WVhKd1lUQUdnZ1JqYjNKd01BcUNDR2x1ZEdWeWJtRnMKTUFhQ0JIUmxjM1F3Q1lJSFpYaGhiWEJzWmFFd01BcUhDQUFBQUFBQUFBQUFNQ0tISUFBQUFBQUFBQUFBQUFBQQpBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBTUJNR0ExVWRKUVFNTUFvR0NDc0dBUVVGQndNQk1COEdBMVVkCkl3UVlNQmFBRklJZG5rRlovWm5xamJmVFcwei8rRGpIZUFXcE1Bb0dDQ3FHU000OUJBTUNBMGNBTUVRQ0lGbm0KUy9GV3dUaHNNb29TWFFkcWxHRGJUM1kzaTVwcmE5Q25BaXZMV0Q0Q0FpQURDWHoxV1QreWdFV01EaVNWSUJ3ZgoxRkVyeDhwckF1RlhyeUdmSWRXYXhnPT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ1QxVzNMWDJRSW94V2hiTzMKTk9FUUhlbnZpdGs1UXp1elZYWEdkY1dGb055aFJBTkNBQVR2clBQRG53d1A1U1hxUkZCTStHbitGN1lVT0VsdQp1ZWpOeW41M21LK3Y0SGVQMWhCRjNZMnlCQ0VIc2lndFRYRmt1Q0phcHA0Q2FEeG9zeUo3SDRyVQotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: orchestra-home-authority
    namespace: kube-system
    resourceVersion: "275"
    uid: 8705397b-8e1e-40bc-9362-342c9a9ba2c2
  type: Opaque
- apiVersion: v1
  data:
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJyekNDQVZXZ0F3SUJBZ0lVYnVZQmZBd044MTc5aHlKWS8zRGFkWUQ0K0pjd0NnWUlLb1pJemowRUF3SXcKS0RFbU1DUUdBMVVFQXd3ZFQzSmphR1Z6ZEhKaElHUmxabUYxYkhRZ1kyVnlkR2xtYVdOaGRHVXdJQmNOTnpBdwpNVEF4TURBd01EQXdXaGdQT1RrNU9URXlNekV5TXpVNU5UbGFNQ2d4SmpBa0JnTlZCQU1NSFU5eVkyaGxjM1J5CllTQmtaV1poZFd4MElHTmxjblJwWm1sallYUmxNRmt3RXdZSEtvWkl6ajBDQVFZSUtvWkl6ajBEQVFjRFFnQUUKaktJa2drdElXY0lSZlNCL1ZvVjZVVThBYzV0ZVl5enFqRzRlNi9yVVVWVEZZb2RjNktzQndWNCtBNzMwVEk5eQpjNzluM3EwdzFvN3lRTUVSVFVnVWs2TmJNRmt3REFZRFZSMFRBUUgvQkFJd0FEQU9CZ05WSFE4QkFmOEVCQU1DCkI0QXdIUVlEVlIwT0JCWUVGRS9zNU5sNkhPcHpNUjI5NVZxU1hqMmZQNm9nTUJvR0ExVWRFUVFUTUJHQ0QybHUKWjNKbGMzTXVhVzUyWVd4cFpEQUtCZ2dxaGtqT1BRUURBZ05JQURCRkFpQXdMdmIveStraEFGYStQclQzWVBSOApFNWZDTUhSVGowRFgyUWJkMnBKMHhBSWhBTUM5ZTFsSzlTSFJGc0VJcmNpYnZybG90VG1lY3RQeVVmS0ViZ3ZHClZLZW4KLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ1A0cXJyNDljUURSNEgrbHEKWmxmdEFVcTZiRVpadjh5dU96dENQcGw5UExPaFJBTkNBQVNNb2lTQ1MwaFp3aEY5SUg5V2hYcFJUd0J6bTE1agpMT3FNYmg3cit0UlJWTVZpaDF6b3F3SEJYajREdmZSTWozSnp2MmZlclREV2p2SkF3UkZOU0JTVAotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: orchestra-ingress-tls
    namespace: kube-system
    resourceVersion: "276"
    uid: 480d3b18-8439-4675-8608-405667f7914e
  type: kubernetes.io/tls
- apiVersion: v1
  data:
    heartbeat: aHR0cDovLzEyNy4wLjAuMTo4MDk5L2FsaXZl
    test: OTk0Y2FmZDcyMjk4NWY5NA==
  kind: Secret
  metadata:
    creationTimestamp: "2027-01-04T22:07:56Z"
    name: orchestra-notify-heartbeat
    namespace: kube-system
    resourceVersion: "548"
    uid: 450d57a9-001c-46b2-97e5-ba7e30c1476d
  type: orchestra.dev/notification
- apiVersion: v1
  data:
    after: MTIw
    test: ZmY3YmFhMzg4ZTRkZGEyYQ==
    url: aHR0cDovLzEyNy4wLjAuMTo4MDk5L2FsZXJ0cw==
  kind: Secret
  metadata:
    creationTimestamp: "2027-01-04T22:07:55Z"
    name: orchestra-notify-home
    namespace: kube-system
    resourceVersion: "545"
    uid: 07255d06-a14f-4ade-bfd5-604f7dc6bbe4
  type: orchestra.dev/notification
- apiVersion: v1
  data:
    STORE_PASSWORD: b3BlbiBzZXNhbWU=
  immutable: true
  kind: Secret
  metadata:
    creationTimestamp: "2027-01-04T22:07:53Z"
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: store
    name: store-env-d0faaf2f73
    namespace: notes
    resourceVersion: "474"
    uid: 4208de0a-2e45-46f7-9ca6-59ecd6eb8e7a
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: door
    namespace: shop
    resourceVersion: "154"
    uid: 5400d972-41c9-4852-9715-ca7abed66989
  type: Opaque
- apiVersion: v1
  data:
    ca.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNyRENDQWxPZ0F3SUJBZ0lVTkx1NVZEUExnWFMyaWx5ZzVuR3VIQ2hIYlJzd0NnWUlLb1pJemowRUF3SXcKUURFU01CQUdBMVVFQ2d3SlQzSmphR1Z6ZEhKaE1Tb3dLQVlEVlFRRERDRlBjbU5vWlhOMGNtRWdhRzl0WlNCaApkWFJvYjNKcGRIa2dOVFZtTVdZeU1UVXdJQmNOTnpBd01UQXhNREF3TURBd1doZ1BPVGs1T1RFeU16RXlNelU1Ck5UbGFNRUF4RWpBUUJnTlZCQW9NQ1U5eVkyaGxjM1J5WVRFcU1DZ0dBMVVFQXd3aFQzSmphR1Z6ZEhKaElHaHYKYldVZ1lYVjBhRzl5YVhSNUlEVTFaakZtTWpFMU1Ga3dFd1lIS29aSXpqMENBUVlJS29aSXpqMERBUWNEUWdBRQo3Nnp6dzU4TUQrVWw2a1JRVFBocC9oZTJGRGhKYnJub3pjcCtkNWl2citCM2o5WVFSZDJOc2dRaEI3SW9MVTF4ClpMZ2lXcWFlQW1nOGFMTWlleCtLMUtPQ0FTY3dnZ0VqTUE4R0ExVWRFd0VCL3dRRk1BTUJBZjh3RGdZRFZSMFAKQVFIL0JBUURBZ0dHTUIwR0ExVWREZ1FXQkJTQ0haNUJXZjJaNm8yMzAxdE0vL2c0eDNnRnFUQ0JxZ1lEVlIwZQpBUUgvQklHZk1JR2NvR2d3QzRJSmJHOWpZV3hvYjNOME1BZUNCV3h2WTJGc01BMkNDMnh2WTJGc1pHOXRZV2x1Ck1BV0NBMnhoYmpBR2dnUm9iMjFsTUF1Q0NXaHZiV1V1WVhKd1lUQUdnZ1JqYjNKd01BcUNDR2x1ZEdWeWJtRnMKTUFhQ0JIUmxjM1F3Q1lJSFpYaGhiWEJzWmFFd01BcUhDQUFBQUFBQUFBQUFNQ0tISUFBQUFBQUFBQUFBQUFBQQpBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBTUJNR0ExVWRKUVFNTUFvR0NDc0dBUVVGQndNQk1COEdBMVVkCkl3UVlNQmFBRklJZG5rRlovWm5xamJmVFcwei8rRGpIZUFXcE1Bb0dDQ3FHU000OUJBTUNBMGNBTUVRQ0lGbm0KUy9GV3dUaHNNb29TWFFkcWxHRGJUM1kzaTVwcmE5Q25BaXZMV0Q0Q0FpQURDWHoxV1QreWdFV01EaVNWSUJ3ZgoxRkVyeDhwckF1RlhyeUdmSWRXYXhnPT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUNBakNDQWFlZ0F3SUJBZ0lVS09mTE91MHk5WFZSL1FVdUlRLzF5Mmphak1Jd0NnWUlLb1pJemowRUF3SXcKUURFU01CQUdBMVVFQ2d3SlQzSmphR1Z6ZEhKaE1Tb3dLQVlEVlFRRERDRlBjbU5vWlhOMGNtRWdhRzl0WlNCaApkWFJvYjNKcGRIa2dOVFZtTVdZeU1UVXdIaGNOTWpjd01UQXpNakl3TnpVd1doY05NamN3TkRBek1qSXdOelV3CldqQXRNUkl3RUFZRFZRUUtEQWxQY21Ob1pYTjBjbUV4RnpBVkJnTlZCQU1NRG5Ob2IzQXVhRzl0WlM1aGNuQmgKTUZrd0V3WUhLb1pJemowQ0FRWUlLb1pJemowREFRY0RRZ0FFdGtyb20zcG1aTWRlT3JwbVJzOENNb1MxT2VJWgoxSjBlVFNBeXdOUjIzSVdOZHBjUDRWT1lsTWJlaTZ3ZkVYVXpzOHZBem5LQXQzR3RNM2pwQUdEVzE2T0JrVENCCmpqQU1CZ05WSFJNQkFmOEVBakFBTUE0R0ExVWREd0VCL3dRRUF3SUhnREFkQmdOVkhRNEVGZ1FVM1V2U2h1TVoKOWt0amE1eVg2THlJWmZkMVk4WXdHUVlEVlIwUkJCSXdFSUlPYzJodmNDNW9iMjFsTG1GeWNHRXdFd1lEVlIwbApCQXd3Q2dZSUt3WUJCUVVIQXdFd0h3WURWUjBqQkJnd0ZvQVVnaDJlUVZuOW1lcU50OU5iVFAvNE9NZDRCYWt3CkNnWUlLb1pJemowRUF3SURTUUF3UmdJaEFMYWtqbDhlRWUyMFpsYmpSeUZCMWt5K3hmMVVJYzVIWVNBNUJXUEgKTFlHTUFpRUEwMWt4L2lrelRITm5rclJheGtIdlJ1UnN0Q0lHcW9NRGNOaWZHWGJXRU9FPQotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZzJjRDU3VlJ4bzJCWk9KcWEKZndPU3BQL1krbnQ1elpDN0FLS0FYYWxyYXRhaFJBTkNBQVMyU3VpYmVtWmt4MTQ2dW1aR3p3SXloTFU1NGhuVQpuUjVOSURMQTFIYmNoWTEybHcvaFU1aVV4dDZMckI4UmRUT3p5OERPY29DM2NhMHplT2tBWU5iWAotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    annotations:
      orchestra.dev/certificate-sha256: 009760206cad4d10de3ecbec3ab0d8cd29a77dbda1f3bf8068173cae1b52f32e
      orchestra.dev/issuer: cluster
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: issued-tls
    namespace: shop
    resourceVersion: "277"
    uid: d11c7f18-97a5-4ba1-a924-5fbbbfdc7265
  type: kubernetes.io/tls
- apiVersion: v1
  data:
    tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJXVENCLzZBREFnRUNBaFF3WDBTVEp2T3Z6MHZIUHYva1dXSTV1bFJZV0RBS0JnZ3Foa2pPUFFRREFqQWIKTVJrd0Z3WURWUVFEREJCemFHOXdMbVY0WVcxd2JHVXViM0puTUNBWERUQXdNREV3TVRBd01EQXdNRm9ZRHprdwpNREF3TVRBeE1EQXdNREF3V2pBYk1Sa3dGd1lEVlFRRERCQnphRzl3TG1WNFlXMXdiR1V1YjNKbk1Ga3dFd1lICktvWkl6ajBDQVFZSUtvWkl6ajBEQVFjRFFnQUV5VXZ5dGpvS0FqQi9xQU0vdWZZbjFFY0J4d0hmZjZDeENwV1IKdzBHYjdJUW8wakxIbEFnWkhQVmRRMExRWVhZQnVtZjN2WkVkZ29YTXI1MFdlYnJYeTZNZk1CMHdHd1lEVlIwUgpCQlF3RW9JUWMyaHZjQzVsZUdGdGNHeGxMbTl5WnpBS0JnZ3Foa2pPUFFRREFnTkpBREJHQWlFQStIdHJQY1h2CmxjQkIzcUdnZXZCUFF5WnRXMWFzNTZueUI2ZnRyeHFIWi9BQ0lRQzk0L0N0VUc0cmJESHgyTEw3dUFXN09TZHgKS2lTcWpRRW9ZY2pBbzJLS0pBPT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
    tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ2ZBcDhnTzVDQWxqTnVxWWUKSDY5dG1JYy8xQmFFT0RHM3grMDZxN1BMcjBPaFJBTkNBQVRKUy9LMk9nb0NNSCtvQXorNTlpZlVSd0hIQWQ5LwpvTEVLbFpIRFFadnNoQ2pTTXNlVUNCa2M5VjFEUXRCaGRnRzZaL2U5a1IyQ2hjeXZuUlo1dXRmTAotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  kind: Secret
  metadata:
    creationTimestamp: "2027-01-04T22:07:52Z"
    name: own-tls
    namespace: shop
    resourceVersion: "455"
    uid: 86e466f6-11f4-45e6-b102-fa9a8d0e4580
  type: kubernetes.io/tls
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    name: default
    namespace: default
    resourceVersion: "55"
    uid: 667250d5-6b20-4d77-9462-cac0fcd86d69
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    name: default
    namespace: kube-node-lease
    resourceVersion: "114"
    uid: f070be1d-48b3-4b1b-aad2-9a9ece4a1307
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    name: default
    namespace: kube-public
    resourceVersion: "111"
    uid: 9f82bd69-0bf4-48c4-878a-1a86124e55d8
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    name: default
    namespace: kube-system
    resourceVersion: "54"
    uid: d2c0db8a-da9f-4f5f-8249-0894c286465b
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-04T22:07:53Z"
    name: default
    namespace: notes
    resourceVersion: "463"
    uid: fface7af-0050-4332-9839-2e85ebcee2c3
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: default
    namespace: shop
    resourceVersion: "148"
    uid: 79ceb7ef-267c-412f-85de-9095ec708e73
- apiVersion: v1
  kind: Service
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    labels:
      component: apiserver
      provider: kubernetes
    name: kubernetes
    namespace: default
    resourceVersion: "79"
    uid: 04802488-cd26-464d-8d88-ab5697e1d756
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
    creationTimestamp: "2027-01-04T22:07:49Z"
    labels:
      app.kubernetes.io/managed-by: orchestra
      k8s-app: kube-dns
      kubernetes.io/cluster-service: "true"
    name: kube-dns
    namespace: kube-system
    resourceVersion: "80"
    uid: 7b7dfb09-4bd9-4d50-9e61-98066ad5a696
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
      orchestra.dev/compose-names: '{"names": ["store"], "replicaPrefix": "notes-store"}'
      orchestra.dev/dns-aliases: notes-store-1
    creationTimestamp: "2027-01-04T22:07:53Z"
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: store
    name: store
    namespace: notes
    resourceVersion: "479"
    uid: db465a28-73d4-449b-8e30-261b390b0331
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
      orchestra.dev/compose-names: '{"names": ["web"], "replicaPrefix": "notes-web"}'
      orchestra.dev/dns-aliases: notes-web-1
    creationTimestamp: "2027-01-04T22:07:53Z"
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
    name: web
    namespace: notes
    resourceVersion: "480"
    uid: e714c80d-be08-418b-a972-5ed8f543473e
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
    creationTimestamp: "2027-01-04T22:07:53Z"
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
    name: web-ports
    namespace: notes
    resourceVersion: "509"
    uid: 1684ef00-6f60-4952-82c1-6a6604ba587f
  spec:
    allocateLoadBalancerNodePorts: false
    clusterIP: 10.96.182.22
    clusterIPs:
    - 10.96.182.22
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
    - lastTransitionTime: "2027-01-04T22:07:53Z"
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
      orchestra.dev/exposure: private
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: front
    namespace: shop
    resourceVersion: "542"
    uid: ed43e75e-4349-4edd-b8e4-391c07df2463
  spec:
    clusterIP: 10.96.39.247
    clusterIPs:
    - 10.96.39.247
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
    creationTimestamp: "2027-01-04T22:07:50Z"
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
      uid: 2b854c24-5aa1-4608-9d5b-a79f5a70ab6f
    resourceVersion: "280"
    uid: 8ee5a348-02ce-4552-a6f9-bdaf6bd8d669
  spec:
    clusterIP: 10.96.105.88
    clusterIPs:
    - 10.96.105.88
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
    creationTimestamp: "2027-01-04T22:07:53Z"
    generation: 1
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
    name: web
    namespace: notes
    resourceVersion: "535"
    uid: dd8ee206-1d43-4d39-9822-c6eeab1711af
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
          orchestra.dev/config-hash: 3dd53e4d01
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
          image: box:1@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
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
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      lastUpdateTime: "2027-01-04T22:07:53Z"
      message: Deployment has minimum availability.
      reason: MinimumReplicasAvailable
      status: "True"
      type: Available
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      lastUpdateTime: "2027-01-04T22:07:53Z"
      message: ReplicaSet "web-htzfvhvr9k" has successfully progressed.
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 3
    name: front
    namespace: shop
    resourceVersion: "437"
    uid: 8a562615-1544-4fc2-8451-17b2a6d11139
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
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      lastUpdateTime: "2027-01-04T22:07:50Z"
      message: Deployment has minimum availability.
      reason: MinimumReplicasAvailable
      status: "True"
      type: Available
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      lastUpdateTime: "2027-01-04T22:07:51Z"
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
    creationTimestamp: "2027-01-04T22:07:53Z"
    generation: 1
    labels:
      compose-network.orchestra.dev/notes_default: "true"
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
      orchestra.dev/config-hash: 3dd53e4d01
      pod-template-hash: htzfvhvr9k
    name: web-htzfvhvr9k
    namespace: notes
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: Deployment
      name: web
      uid: dd8ee206-1d43-4d39-9822-c6eeab1711af
    resourceVersion: "532"
    uid: 02902fd2-086a-4132-9dac-316dccd43da8
  spec:
    replicas: 1
    selector:
      matchLabels:
        orchestra.dev/compose-project: notes
        orchestra.dev/compose-service: web
        pod-template-hash: htzfvhvr9k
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
          orchestra.dev/config-hash: 3dd53e4d01
          pod-template-hash: htzfvhvr9k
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
          image: box:1@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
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
    creationTimestamp: "2027-01-04T22:07:51Z"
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
      uid: 8a562615-1544-4fc2-8451-17b2a6d11139
    resourceVersion: "432"
    uid: 98b7afa4-99e8-43eb-9557-0f3e08d8d664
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
    creationTimestamp: "2027-01-04T22:07:50Z"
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
      uid: 8a562615-1544-4fc2-8451-17b2a6d11139
    resourceVersion: "362"
    uid: afeac278-7485-4a29-af11-3ab4f3a78046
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
    creationTimestamp: "2027-01-04T22:07:51Z"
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
      uid: 8a562615-1544-4fc2-8451-17b2a6d11139
    resourceVersion: "418"
    uid: 35e83e1e-a1ac-4a4d-8532-6bbd1b1a608d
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    labels:
      app: ticker
    name: ticker
    namespace: shop
    resourceVersion: "207"
    uid: 080c03ab-ab72-4658-8460-911e0b9b75bd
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
    creationTimestamp: "2027-01-04T22:07:53Z"
    generation: 1
    labels:
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: store
    name: store
    namespace: notes
    resourceVersion: "518"
    uid: 6ee506f0-fb41-4497-a8c1-659254c36c9c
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
          orchestra.dev/config-hash: afb2db7ff9
      spec:
        automountServiceAccountToken: false
        containers:
        - args:
          - sleep
          - "infinity"
          envFrom:
          - secretRef:
              name: store-env-d0faaf2f73
          image: box:1@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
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
    currentRevision: store-qd9crrbfq4
    observedGeneration: 1
    readyReplicas: 1
    replicas: 1
    updateRevision: store-qd9crrbfq4
    updatedReplicas: 1
- apiVersion: apps/v1
  kind: StatefulSet
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apps/v1","kind":"StatefulSet","metadata":{"annotations":{},"name":"db","namespace":"shop"},"spec":{"replicas":1,"selector":{"matchLabels":{"app":"db"}},"serviceName":"db","template":{"metadata":{"labels":{"app":"db"}},"spec":{"containers":[{"command":["sh","run"],"image":"box:1","name":"db","volumeMounts":[{"mountPath":"/data","name":"data"}]}],"terminationGracePeriodSeconds":1}},"volumeClaimTemplates":[{"metadata":{"name":"data"},"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Mi"}}}}]}}
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: db
    namespace: shop
    resourceVersion: "289"
    uid: ef93a27e-a0d0-4cce-b977-d8d615d6dad4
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
        maxUnavailable: 1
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: each
    namespace: shop
    resourceVersion: "248"
    uid: b4a47daf-55d6-4cf6-9d98-406f649647fe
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
            orchestra.dev/config-hash: afb2db7ff9
        spec:
          automountServiceAccountToken: false
          containers:
          - args:
            - sleep
            - "infinity"
            envFrom:
            - secretRef:
                name: store-env-d0faaf2f73
            image: box:1@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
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
    creationTimestamp: "2027-01-04T22:07:53Z"
    labels:
      compose-network.orchestra.dev/notes_default: "true"
      controller-revision-hash: qd9crrbfq4
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: store
      orchestra.dev/config-hash: afb2db7ff9
    name: store-qd9crrbfq4
    namespace: notes
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: StatefulSet
      name: store
      uid: 6ee506f0-fb41-4497-a8c1-659254c36c9c
    resourceVersion: "489"
    uid: 6b671977-5dcc-4da5-874c-1516231dbcc7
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
    creationTimestamp: "2027-01-04T22:07:50Z"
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
      uid: ef93a27e-a0d0-4cce-b977-d8d615d6dad4
    resourceVersion: "187"
    uid: 12dbc0fb-2df6-4754-80ef-1aad75e53af7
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
    creationTimestamp: "2027-01-04T22:07:50Z"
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
      uid: b4a47daf-55d6-4cf6-9d98-406f649647fe
    resourceVersion: "213"
    uid: a65d5f68-6561-4a5a-b1c2-9c00a3ecbeaf
  revision: 1
- apiVersion: batch/v1
  kind: Job
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"batch/v1","kind":"Job","metadata":{"annotations":{},"name":"twice","namespace":"shop"},"spec":{"completions":2,"template":{"spec":{"containers":[{"command":["true"],"name":"c"}],"restartPolicy":"Never"}}}}
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
      batch.kubernetes.io/job-name: twice
      controller-uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
      job-name: twice
    name: twice
    namespace: shop
    resourceVersion: "267"
    uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
  spec:
    backoffLimit: 6
    completionMode: NonIndexed
    completions: 2
    manualSelector: false
    parallelism: 1
    podReplacementPolicy: TerminatingOrFailed
    selector:
      matchLabels:
        batch.kubernetes.io/controller-uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
    suspend: false
    template:
      metadata:
        labels:
          batch.kubernetes.io/controller-uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
          batch.kubernetes.io/job-name: twice
          controller-uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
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
    completionTime: "2027-01-04T22:07:50Z"
    conditions:
    - lastProbeTime: "2027-01-04T22:07:50Z"
      lastTransitionTime: "2027-01-04T22:07:50Z"
      message: Reached expected number of succeeded pods
      reason: CompletionsReached
      status: "True"
      type: SuccessCriteriaMet
    - lastProbeTime: "2027-01-04T22:07:50Z"
      lastTransitionTime: "2027-01-04T22:07:50Z"
      message: Reached expected number of succeeded pods
      reason: CompletionsReached
      status: "True"
      type: Complete
    ready: 0
    startTime: "2027-01-04T22:07:50Z"
    succeeded: 2
    terminating: 0
    uncountedTerminatedPods: {}
- apiVersion: batch/v1
  kind: CronJob
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"batch/v1","kind":"CronJob","metadata":{"annotations":{},"name":"yearly","namespace":"shop"},"spec":{"jobTemplate":{"spec":{"template":{"spec":{"containers":[{"command":["true"],"name":"c"}],"restartPolicy":"Never"}}}},"schedule":"7 3 29 2 *","suspend":true,"timeZone":"Europe/Berlin"}}
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: yearly
    namespace: shop
    resourceVersion: "188"
    uid: 138b56fe-bf55-4b24-80d2-59ce4d316802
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
      kubernetes.io/config.hash: proxy5b0ed45167e9ae23b5cfbb2ef90
      kubernetes.io/config.mirror: proxy5b0ed45167e9ae23b5cfbb2ef90
      kubernetes.io/config.source: file
      orchestra.dev/haproxy-version: "2.6"
    creationTimestamp: "2027-01-04T22:07:51Z"
    generation: 1
    labels:
      app.kubernetes.io/name: orchestra-proxy
    name: orchestra-proxy-n1
    namespace: kube-system
    resourceVersion: "293"
    uid: 0e286beb-3674-425a-be75-5c82aceaea0a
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
    allocatedResources:
      cpu: 100m
    conditions:
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - allocatedResources:
        cpu: 100m
      containerID: orchestra://proxy5b0ed45167e9ae23b5cfbb2ef90/haproxy/1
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
          startedAt: "2027-01-04T22:07:51Z"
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
    resources:
      requests:
        cpu: 100m
    startTime: "2027-01-04T22:07:50Z"
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      orchestra.dev/at-most-one: pinned
      orchestra.dev/compose-containers: '{"store": {"image": "box:1", "service": "store"}}'
      orchestra.dev/docker-options: '{"store":{"populate":["pages","uploads"]}}'
      orchestra.dev/exclusive: "true"
    creationTimestamp: "2027-01-04T22:07:53Z"
    generateName: store-
    generation: 2
    labels:
      apps.kubernetes.io/pod-index: "0"
      compose-network.orchestra.dev/notes_default: "true"
      controller-revision-hash: store-qd9crrbfq4
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: store
      orchestra.dev/config-hash: afb2db7ff9
      statefulset.kubernetes.io/pod-name: store-0
    name: store-0
    namespace: notes
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: StatefulSet
      name: store
      uid: 6ee506f0-fb41-4497-a8c1-659254c36c9c
    resourceVersion: "516"
    uid: 7a2d429c-40fd-4385-acc4-c269c351a5af
  spec:
    automountServiceAccountToken: false
    containers:
    - args:
      - sleep
      - "infinity"
      envFrom:
      - secretRef:
          name: store-env-d0faaf2f73
      image: box:1@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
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
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      reason: NoHealthCheck
      status: "True"
      type: health.orchestra.dev/store
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      reason: Active
      status: "True"
      type: state.orchestra.dev/store
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://7a2d429c-40fd-4385-acc4-c269c351a5af/store/1
      image: box:1@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
      imageID: box@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
      name: store
      ready: true
      resources: {}
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-04T22:07:53Z"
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
    resources: {}
    startTime: "2027-01-04T22:07:53Z"
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      orchestra.dev/compose-containers: '{"web": {"image": "box:1", "service": "web"}}'
      orchestra.dev/depends-on: '[{"kind": "StatefulSet", "name": "store", "condition": "started", "required": true}]'
      orchestra.dev/docker-options: '{"web":{"populate":["pages"]}}'
    creationTimestamp: "2027-01-04T22:07:53Z"
    generateName: web-htzfvhvr9k-
    generation: 2
    labels:
      compose-network.orchestra.dev/notes_default: "true"
      orchestra.dev/compose-project: notes
      orchestra.dev/compose-service: web
      orchestra.dev/config-hash: 3dd53e4d01
      pod-template-hash: htzfvhvr9k
    name: web-htzfvhvr9k-mt6jh
    namespace: notes
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicaSet
      name: web-htzfvhvr9k
      uid: 02902fd2-086a-4132-9dac-316dccd43da8
    resourceVersion: "530"
    uid: b717f0a0-0885-46dd-b9d6-3411f1aa915d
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
      image: box:1@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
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
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      reason: NoHealthCheck
      status: "True"
      type: health.orchestra.dev/web
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      reason: Active
      status: "True"
      type: state.orchestra.dev/web
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      observedGeneration: 2
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://b717f0a0-0885-46dd-b9d6-3411f1aa915d/web/1
      image: box:1@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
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
          startedAt: "2027-01-04T22:07:53Z"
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
    resources: {}
    startTime: "2027-01-04T22:07:53Z"
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      orchestra.dev/at-most-one: pinned
    creationTimestamp: "2027-01-04T22:07:50Z"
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
      uid: ef93a27e-a0d0-4cce-b977-d8d615d6dad4
    resourceVersion: "283"
    uid: c98c8239-7a97-481b-bcc5-9b22e4fcd700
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
        name: kube-api-access-th2j6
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
    - name: kube-api-access-th2j6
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
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://c98c8239-7a97-481b-bcc5-9b22e4fcd700/db/1
      image: box:1
      imageID: box@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
      name: db
      ready: true
      resources: {}
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-04T22:07:50Z"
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
    podIP: 10.244.0.7
    podIPs:
    - ip: 10.244.0.7
    qosClass: BestEffort
    resources: {}
    startTime: "2027-01-04T22:07:50Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-04T22:07:50Z"
    generateName: each-
    generation: 1
    labels:
      app: each
      controller-revision-hash: l948bp6nr5
      pod-template-generation: "1"
    name: each-qj99q
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: DaemonSet
      name: each
      uid: b4a47daf-55d6-4cf6-9d98-406f649647fe
    resourceVersion: "243"
    uid: 643a2129-2a8d-4b62-8a7f-6959a11047ac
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
        name: kube-api-access-br8zl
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
    - name: kube-api-access-br8zl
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
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://643a2129-2a8d-4b62-8a7f-6959a11047ac/c/1
      image: ""
      imageID: ""
      name: c
      ready: true
      resources: {}
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-04T22:07:50Z"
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
    podIP: 10.244.0.8
    podIPs:
    - ip: 10.244.0.8
    qosClass: BestEffort
    resources: {}
    startTime: "2027-01-04T22:07:50Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-04T22:07:51Z"
    generateName: front-qc2chvw6g4-
    generation: 1
    labels:
      app: front
      pod-template-hash: qc2chvw6g4
    name: front-qc2chvw6g4-7x8vh
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicaSet
      name: front-qc2chvw6g4
      uid: 35e83e1e-a1ac-4a4d-8532-6bbd1b1a608d
    resourceVersion: "384"
    uid: 74947088-5519-4990-9303-7523c0e4dcbe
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
        name: kube-api-access-jw7sc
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
    - name: kube-api-access-jw7sc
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
    allocatedResources:
      cpu: 10m
      memory: 16Mi
    conditions:
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - allocatedResources:
        cpu: 10m
        memory: 16Mi
      containerID: orchestra://74947088-5519-4990-9303-7523c0e4dcbe/web/1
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
          startedAt: "2027-01-04T22:07:51Z"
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
    resources:
      limits:
        memory: 128Mi
      requests:
        cpu: 10m
        memory: 16Mi
    startTime: "2027-01-04T22:07:51Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-04T22:07:51Z"
    generateName: front-qc2chvw6g4-
    generation: 1
    labels:
      app: front
      pod-template-hash: qc2chvw6g4
    name: front-qc2chvw6g4-bftgp
    namespace: shop
    ownerReferences:
    - apiVersion: apps/v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicaSet
      name: front-qc2chvw6g4
      uid: 35e83e1e-a1ac-4a4d-8532-6bbd1b1a608d
    resourceVersion: "417"
    uid: 42e1566d-bfd8-42fa-a58d-afa1cc5a1196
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
        name: kube-api-access-4cshs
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
    - name: kube-api-access-4cshs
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
    allocatedResources:
      cpu: 10m
      memory: 16Mi
    conditions:
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - allocatedResources:
        cpu: 10m
        memory: 16Mi
      containerID: orchestra://42e1566d-bfd8-42fa-a58d-afa1cc5a1196/web/1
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
          startedAt: "2027-01-04T22:07:51Z"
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
    resources:
      limits:
        memory: 128Mi
      requests:
        cpu: 10m
        memory: 16Mi
    startTime: "2027-01-04T22:07:51Z"
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"Pod","metadata":{"annotations":{"orchestra.dev/at-most-one":"true"},"name":"once","namespace":"shop"},"spec":{"containers":[{"command":["sh","-c","echo done; exit 3"],"name":"c"}],"restartPolicy":"Never"}}
      orchestra.dev/at-most-one: "true"
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: once
    namespace: shop
    resourceVersion: "214"
    uid: bffb9e1b-bc75-47bf-b60b-927db474d927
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
        name: kube-api-access-9wxhl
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
    - name: kube-api-access-9wxhl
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
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      reason: PodFailed
      status: "False"
      type: Ready
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      reason: PodFailed
      status: "False"
      type: ContainersReady
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://bffb9e1b-bc75-47bf-b60b-927db474d927/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      resources: {}
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://bffb9e1b-bc75-47bf-b60b-927db474d927/c/1
          exitCode: 3
          finishedAt: "2027-01-04T22:07:50Z"
          reason: Error
          startedAt: "2027-01-04T22:07:50Z"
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
    resources: {}
    startTime: "2027-01-04T22:07:50Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-04T22:07:50Z"
    generateName: ticker-
    generation: 1
    labels:
      app: ticker
    name: ticker-vc2tl
    namespace: shop
    ownerReferences:
    - apiVersion: v1
      blockOwnerDeletion: true
      controller: true
      kind: ReplicationController
      name: ticker
      uid: 080c03ab-ab72-4658-8460-911e0b9b75bd
    resourceVersion: "200"
    uid: d4baa7e6-1e04-4fea-80d9-ad88b8b1d53c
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
        name: kube-api-access-zc5j6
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
    - name: kube-api-access-zc5j6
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
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: ContainersReady
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://d4baa7e6-1e04-4fea-80d9-ad88b8b1d53c/t/1
      image: ""
      imageID: ""
      name: t
      ready: true
      resources: {}
      restartCount: 0
      started: true
      state:
        running:
          startedAt: "2027-01-04T22:07:50Z"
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
    podIP: 10.244.0.3
    podIPs:
    - ip: 10.244.0.3
    qosClass: BestEffort
    resources: {}
    startTime: "2027-01-04T22:07:50Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-04T22:07:50Z"
    generateName: twice-
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
      batch.kubernetes.io/job-name: twice
      controller-uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
      job-name: twice
    name: twice-88tgd
    namespace: shop
    ownerReferences:
    - apiVersion: batch/v1
      blockOwnerDeletion: true
      controller: true
      kind: Job
      name: twice
      uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
    resourceVersion: "257"
    uid: 4ba17da9-6d65-4abf-a652-d0c89578f0a2
  spec:
    containers:
    - command:
      - "true"
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-dmn5f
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
    - name: kube-api-access-dmn5f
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
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: Ready
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: ContainersReady
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://4ba17da9-6d65-4abf-a652-d0c89578f0a2/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      resources: {}
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://4ba17da9-6d65-4abf-a652-d0c89578f0a2/c/1
          exitCode: 0
          finishedAt: "2027-01-04T22:07:50Z"
          reason: Completed
          startedAt: "2027-01-04T22:07:50Z"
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
    resources: {}
    startTime: "2027-01-04T22:07:50Z"
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2027-01-04T22:07:50Z"
    generateName: twice-
    generation: 1
    labels:
      batch.kubernetes.io/controller-uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
      batch.kubernetes.io/job-name: twice
      controller-uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
      job-name: twice
    name: twice-g488n
    namespace: shop
    ownerReferences:
    - apiVersion: batch/v1
      blockOwnerDeletion: true
      controller: true
      kind: Job
      name: twice
      uid: 156ed397-990a-48f5-bfca-bbe48d4c62b4
    resourceVersion: "266"
    uid: fce7f8a2-b0da-4ab8-b759-872472648c25
  spec:
    containers:
    - command:
      - "true"
      name: c
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
      volumeMounts:
      - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
        name: kube-api-access-v8r2s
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
    - name: kube-api-access-v8r2s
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
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      reason: ""
      status: "False"
      type: PodReadyToStartContainers
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "True"
      type: Initialized
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: Ready
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      reason: PodCompleted
      status: "False"
      type: ContainersReady
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      observedGeneration: 1
      status: "True"
      type: PodScheduled
    containerStatuses:
    - containerID: orchestra://fce7f8a2-b0da-4ab8-b759-872472648c25/c/1
      image: ""
      imageID: ""
      name: c
      ready: false
      resources: {}
      restartCount: 0
      started: false
      state:
        terminated:
          containerID: orchestra://fce7f8a2-b0da-4ab8-b759-872472648c25/c/1
          exitCode: 0
          finishedAt: "2027-01-04T22:07:50Z"
          reason: Completed
          startedAt: "2027-01-04T22:07:50Z"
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
    resources: {}
    startTime: "2027-01-04T22:07:50Z"
- apiVersion: v1
  kind: Node
  metadata:
    annotations:
      orchestra.dev/agent-labels: kubernetes.io/arch,kubernetes.io/hostname,kubernetes.io/os,orchestra.dev/cgroups,orchestra.dev/docker-options-revision,orchestra.dev/libc,orchestra.dev/network,orchestra.dev/public-address,orchestra.dev/python,orchestra.dev/runtime,orchestra.dev/user-namespaces
      orchestra.dev/uplink: site=default interface=192.168.84.11/24 masters=private
      volumes.kubernetes.io/controller-managed-attach-detach: "true"
    creationTimestamp: "2027-01-04T22:07:49Z"
    labels:
      kubernetes.io/arch: amd64
      kubernetes.io/hostname: n1
      kubernetes.io/os: linux
      orchestra.dev/cgroups: v1
      orchestra.dev/docker-options-revision: "2"
      orchestra.dev/libc: glibc-2.36
      orchestra.dev/network: pods
      orchestra.dev/public-address: none
      orchestra.dev/python: "3.11"
      orchestra.dev/runtime: namespaces
      orchestra.dev/site: default
      orchestra.dev/user-namespaces: "true"
    name: n1
    resourceVersion: "286"
    uid: 37ff46f4-7307-466b-9a9c-b0f3d1e2ebda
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
      memory: 24681184Ki
      pods: "110"
    capacity:
      cpu: "2"
      ephemeral-storage: 12340592Ki
      memory: 24681184Ki
      pods: "110"
    conditions:
    - lastHeartbeatTime: "2027-01-04T22:07:49Z"
      lastTransitionTime: "2027-01-04T22:07:49Z"
      message: the agent has sufficient memory available
      reason: AgentHasSufficientMemory
      status: "False"
      type: MemoryPressure
    - lastHeartbeatTime: "2027-01-04T22:07:49Z"
      lastTransitionTime: "2027-01-04T22:07:49Z"
      message: the agent has no disk pressure
      reason: AgentHasNoDiskPressure
      status: "False"
      type: DiskPressure
    - lastHeartbeatTime: "2027-01-04T22:07:49Z"
      lastTransitionTime: "2027-01-04T22:07:49Z"
      message: the agent has sufficient PID available
      reason: AgentHasSufficientPID
      status: "False"
      type: PIDPressure
    - lastHeartbeatTime: "2027-01-04T22:07:49Z"
      lastTransitionTime: "2027-01-04T22:07:49Z"
      message: the agent has found no disk failure
      reason: DisksWork
      status: "False"
      type: DiskFailure
    - lastHeartbeatTime: "2027-01-04T22:07:49Z"
      lastTransitionTime: "2027-01-04T22:07:49Z"
      message: the agent does not run in the machine's own network namespace
      reason: NotSetUp
      status: "False"
      type: MirrorsSupported
    - lastHeartbeatTime: "2027-01-04T22:07:49Z"
      lastTransitionTime: "2027-01-04T22:07:49Z"
      message: the machine has the address 192.168.84.11
      reason: AddressIsHere
      status: "False"
      type: NetworkUnavailable
    - lastHeartbeatTime: "2027-01-04T22:07:49Z"
      lastTransitionTime: "2027-01-04T22:07:49Z"
      message: pods get addresses of 10.244.0.0/24 with MTU 1500, and reach other nodes by plain routes; nftables serves Services
      reason: Routes
      status: "True"
      type: PodNetwork
    - lastHeartbeatTime: "2027-01-04T22:07:49Z"
      lastTransitionTime: "2027-01-04T22:07:49Z"
      message: nftables enforces network policies
      reason: Nftables
      status: "True"
      type: PoliciesEnforced
    - lastHeartbeatTime: "2027-01-04T22:07:49Z"
      lastTransitionTime: "2027-01-04T22:07:49Z"
      message: containers have namespaces
      reason: NamespacesInUse
      status: "True"
      type: PodsIsolated
    - lastHeartbeatTime: "2027-01-04T22:07:49Z"
      lastTransitionTime: "2027-01-04T22:07:49Z"
      message: control groups hold pods to their limits
      reason: ControlGroupsInUse
      status: "True"
      type: LimitsEnforced
    - lastHeartbeatTime: "2027-01-04T22:07:49Z"
      lastTransitionTime: "2027-01-04T22:07:49Z"
      message: the agent's session is open
      reason: AgentReady
      status: "True"
      type: Ready
    daemonEndpoints:
      kubeletEndpoint:
        Port: 10250
    declaredFeatures:
    - ClusterDNSSettings
    - DRAExtendedResource
    - InPlacePodLevelResourcesVerticalScaling
    - InPlacePodVerticalScalingInitContainers
    - RestartAllContainersOnContainerExits
    - TCPTuningSysctls
    features:
      supplementalGroupsPolicy: true
    images:
    - names:
      - box@sha256:222debdac48aff107c8f6d71e2f8a819955a86950db74ac6a81915ee561e2e96
      - box:1
      sizeBytes: 102
    nodeInfo:
      architecture: amd64
      bootID: 5e9f4b60-c563-4606-9e43-5342a5f27f69
      containerRuntimeVersion: orchestra-namespaces://0.7.0.dev0
      kernelVersion: 7.3.0-fc-v793
      kubeProxyVersion: ""
      kubeletVersion: v1.37.2+orchestra.0.7.0.dev0
      machineID: a54ed54545234142ac4c536c884f3feb
      operatingSystem: linux
      osImage: Debian GNU/Linux 12 (bookworm)
      runningInUserNamespace: false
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
    creationTimestamp: "2027-01-04T22:07:53Z"
    finalizers:
    - kubernetes.io/pvc-protection
    labels:
      orchestra.dev/compose-data: volume
      orchestra.dev/compose-project: notes
    name: pages
    namespace: notes
    resourceVersion: "493"
    uid: dfa386b1-0f4e-4933-a810-370d835d6544
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 256Mi
    storageClassName: local
    volumeMode: Filesystem
    volumeName: pvc-dfa386b1-0f4e-4933-a810-370d835d6544
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 256Mi
    conditions:
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      message: A pod is currently referencing this PVC
      reason: PodUsingPVC
      status: "False"
      type: Unused
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      orchestra.dev/compose-volume: volume:uploads
      volume.kubernetes.io/selected-node: n1
    creationTimestamp: "2027-01-04T22:07:53Z"
    finalizers:
    - kubernetes.io/pvc-protection
    labels:
      orchestra.dev/compose-data: volume
      orchestra.dev/compose-project: notes
    name: uploads
    namespace: notes
    resourceVersion: "494"
    uid: 1d40392b-cb20-484d-ba12-9cc8ae300b38
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 10Mi
    storageClassName: local
    volumeMode: Filesystem
    volumeName: pvc-1d40392b-cb20-484d-ba12-9cc8ae300b38
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 10Mi
    conditions:
    - lastTransitionTime: "2027-01-04T22:07:53Z"
      message: A pod is currently referencing this PVC
      reason: PodUsingPVC
      status: "False"
      type: Unused
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      volume.kubernetes.io/selected-node: n1
    creationTimestamp: "2027-01-04T22:07:50Z"
    finalizers:
    - kubernetes.io/pvc-protection
    labels:
      app: db
    name: data-db-0
    namespace: shop
    resourceVersion: "222"
    uid: ba10310d-f4de-4680-a60e-60e9cd164d31
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 1Mi
    storageClassName: local
    volumeMode: Filesystem
    volumeName: pvc-ba10310d-f4de-4680-a60e-60e9cd164d31
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Mi
    conditions:
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      message: A pod is currently referencing this PVC
      reason: PodUsingPVC
      status: "False"
      type: Unused
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"PersistentVolumeClaim","metadata":{"annotations":{},"name":"disk","namespace":"shop"},"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}}}
    creationTimestamp: "2027-01-04T22:07:50Z"
    finalizers:
    - kubernetes.io/pvc-protection
    name: disk
    namespace: shop
    resourceVersion: "179"
    uid: 50e56f35-15bb-412e-a2dc-395a9c18866c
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
    creationTimestamp: "2027-01-04T22:07:53Z"
    finalizers:
    - kubernetes.io/pv-protection
    name: pvc-1d40392b-cb20-484d-ba12-9cc8ae300b38
    resourceVersion: "478"
    uid: e5d858db-f070-4d74-a36e-fa31574095e9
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
      uid: 1d40392b-cb20-484d-ba12-9cc8ae300b38
    local:
      path: volumes/pvc-1d40392b-cb20-484d-ba12-9cc8ae300b38/data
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
    lastPhaseTransitionTime: "2027-01-04T22:07:53Z"
    phase: Bound
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      orchestra.dev/provided: 1Mi
      orchestra.dev/quota: none
      pv.kubernetes.io/provisioned-by: orchestra.dev/local
    creationTimestamp: "2027-01-04T22:07:50Z"
    finalizers:
    - kubernetes.io/pv-protection
    name: pvc-ba10310d-f4de-4680-a60e-60e9cd164d31
    resourceVersion: "226"
    uid: 4d5c81ea-ccd2-4c5c-8bb6-fe8f0b63cf40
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
      uid: ba10310d-f4de-4680-a60e-60e9cd164d31
    local:
      path: volumes/pvc-ba10310d-f4de-4680-a60e-60e9cd164d31/data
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
    lastPhaseTransitionTime: "2027-01-04T22:07:50Z"
    phase: Bound
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      orchestra.dev/provided: 256Mi
      orchestra.dev/quota: none
      orchestra.dev/unlimited-size: "true"
      pv.kubernetes.io/provisioned-by: orchestra.dev/local
    creationTimestamp: "2027-01-04T22:07:53Z"
    finalizers:
    - kubernetes.io/pv-protection
    name: pvc-dfa386b1-0f4e-4933-a810-370d835d6544
    resourceVersion: "475"
    uid: ba361d2f-dedd-4a74-b28d-dbfd70018986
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
      uid: dfa386b1-0f4e-4933-a810-370d835d6544
    local:
      path: volumes/pvc-dfa386b1-0f4e-4933-a810-370d835d6544/data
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
    lastPhaseTransitionTime: "2027-01-04T22:07:53Z"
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
    creationTimestamp: "2027-01-04T22:07:52Z"
    finalizers:
    - kubernetes.io/pv-protection
    name: snapshot-8ba91284-9145-4671-8ae6-9b798fea1222
    resourceVersion: "452"
    uid: 8f0a76b8-bec1-4f28-a88a-6d55ef8412b9
  spec:
    accessModes:
    - ReadOnlyMany
    capacity:
      storage: 1Mi
    claimRef:
      apiVersion: snapshot.storage.k8s.io/v1
      kind: VolumeSnapshotContent
      name: snapcontent-8ba91284-9145-4671-8ae6-9b798fea1222
      namespace: shop
      uid: 3ffb6f73-20d7-46e1-8199-8e8f4669c07c
    local:
      path: volumes/snapshot-8ba91284-9145-4671-8ae6-9b798fea1222/data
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
    lastPhaseTransitionTime: "2027-01-04T22:07:52Z"
    phase: Bound
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"policy/v1","kind":"PodDisruptionBudget","metadata":{"annotations":{},"name":"db","namespace":"shop"},"spec":{"minAvailable":"50%","selector":{"matchLabels":{"app":"db"}}}}
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: db
    namespace: shop
    resourceVersion: "288"
    uid: 93232a5b-9d2c-4ae8-854e-b62d9c76d838
  spec:
    minAvailable: 50%
    selector:
      matchLabels:
        app: db
  status:
    conditions:
    - lastTransitionTime: "2027-01-04T22:07:50Z"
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: pods
    namespace: shop
    resourceVersion: "433"
    uid: d2c405d8-67ac-4e7a-a929-69be4489738a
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: dev
    namespace: shop
    resourceVersion: "255"
    uid: 1b6ba89e-cb3f-4ecc-bf88-33897f75bab5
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
    creationTimestamp: "2027-01-04T22:07:49Z"
    name: n1
    namespace: kube-node-lease
    ownerReferences:
    - apiVersion: v1
      kind: Node
      name: n1
      uid: 37ff46f4-7307-466b-9a9c-b0f3d1e2ebda
    resourceVersion: "562"
    uid: 2a3634dc-2f65-449c-af84-31c58a1e1882
  spec:
    holderIdentity: n1
    leaseDurationSeconds: 40
    renewTime: "2027-01-04T22:08:30.000000Z"
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"annotations":{},"name":"lock","namespace":"shop"},"spec":{"holderIdentity":"somebody","leaseDurationSeconds":15}}
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: lock
    namespace: shop
    resourceVersion: "178"
    uid: 0372906b-407d-4e92-bc81-13597faa3a96
  spec:
    holderIdentity: somebody
    leaseDurationSeconds: 15
- apiVersion: scheduling.k8s.io/v1
  kind: PriorityClass
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"scheduling.k8s.io/v1","kind":"PriorityClass","metadata":{"annotations":{},"name":"high"},"value":1000}
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: high
    resourceVersion: "163"
    uid: ea6d770a-e565-494c-9af9-e0cd69e89461
  preemptionPolicy: PreemptLowerPriority
  value: 1000
- apiVersion: scheduling.k8s.io/v1
  description: For pods that the cluster needs.
  kind: PriorityClass
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    generation: 1
    name: system-cluster-critical
    resourceVersion: "42"
    uid: 6874e13f-a1d5-4bfb-a88e-b7154cadb2de
  preemptionPolicy: PreemptLowerPriority
  value: 2000000000
- apiVersion: scheduling.k8s.io/v1
  description: For pods that their node needs.
  kind: PriorityClass
  metadata:
    creationTimestamp: "2027-01-04T22:07:49Z"
    generation: 1
    name: system-node-critical
    resourceVersion: "15"
    uid: 76f28d4a-93bb-4149-b416-2ce84e8f5b3e
  preemptionPolicy: PreemptLowerPriority
  value: 2000001000
- apiVersion: node.k8s.io/v1
  handler: plain
  kind: RuntimeClass
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"node.k8s.io/v1","handler":"plain","kind":"RuntimeClass","metadata":{"annotations":{},"name":"plain"}}
    creationTimestamp: "2027-01-04T22:07:50Z"
    name: plain
    resourceVersion: "171"
    uid: 193f56cf-fa61-494e-b8bc-73964c2e2e92
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition","metadata":{"annotations":{},"name":"widgets.example.com"},"spec":{"group":"example.com","names":{"kind":"Widget","plural":"widgets","shortNames":["wg"]},"scope":"Namespaced","versions":[{"additionalPrinterColumns":[{"jsonPath":".spec.size","name":"Size","type":"integer"}],"name":"v1","schema":{"openAPIV3Schema":{"properties":{"spec":{"properties":{"color":{"default":"grün","type":"string"},"parts":{"items":{"type":"string"},"type":"array","x-kubernetes-list-type":"set"},"size":{"type":"integer"}},"type":"object","x-kubernetes-validations":[{"message":"a widget cannot shrink","rule":"self.size >= oldSelf.size"}]},"status":{"properties":{"phase":{"type":"string"}},"type":"object"}},"type":"object"}},"served":true,"storage":true,"subresources":{"status":{}}}]}}
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: widgets.example.com
    resourceVersion: "151"
    uid: b1b74e9a-f82e-49c4-a713-b0eacaf2c151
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
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      message: no conflicts found
      reason: NoConflicts
      status: "True"
      type: NamesAccepted
    - lastTransitionTime: "2027-01-04T22:07:50Z"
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: first
    namespace: shop
    resourceVersion: "438"
    uid: ee22862c-fa56-446a-8dc8-7c3de4bcf1fc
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
      orchestra.dev/certificate-status: '[{"secret":"issued-tls","hosts":["shop.home.arpa"],"issuer":"cluster","begins":1799014070,"expires":1806790070,"next":1803938880}]'
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: issued
    namespace: shop
    resourceVersion: "295"
    uid: c35845e2-19fd-40e5-b949-dd861372ca73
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: own
    namespace: shop
    resourceVersion: "294"
    uid: f32044c6-c9c7-40d6-801b-8d91de9210eb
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
    creationTimestamp: "2027-01-04T22:07:49Z"
    generation: 1
    name: orchestra
    resourceVersion: "14"
    uid: 69afea17-b868-45b5-949b-bf4a69bd0ed4
  spec:
    controller: orchestra.dev/ingress
- apiVersion: gateway.networking.k8s.io/v1
  kind: GatewayClass
  metadata:
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: orchestra
    resourceVersion: "285"
    uid: 43dcde0d-a987-4c39-bb98-e965cf1c7e01
  spec:
    controllerName: orchestra.dev/gateway
  status:
    conditions:
    - lastTransitionTime: "2027-01-04T22:07:50Z"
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: front
    namespace: shop
    resourceVersion: "302"
    uid: 2b854c24-5aa1-4608-9d5b-a79f5a70ab6f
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
      value: 10.96.105.88
    conditions:
    - lastTransitionTime: "2027-01-04T22:07:50Z"
      message: The Gateway is valid
      observedGeneration: 1
      reason: Accepted
      status: "True"
      type: Accepted
    - lastTransitionTime: "2027-01-04T22:07:51Z"
      message: The Gateway is served
      observedGeneration: 1
      reason: Programmed
      status: "True"
      type: Programmed
    listeners:
    - attachedRoutes: 1
      conditions:
      - lastTransitionTime: "2027-01-04T22:07:50Z"
        message: The listener is valid
        observedGeneration: 1
        reason: Accepted
        status: "True"
        type: Accepted
      - lastTransitionTime: "2027-01-04T22:07:51Z"
        message: The listener is served
        observedGeneration: 1
        reason: Programmed
        status: "True"
        type: Programmed
      - lastTransitionTime: "2027-01-04T22:07:50Z"
        message: All references are resolved
        observedGeneration: 1
        reason: ResolvedRefs
        status: "True"
        type: ResolvedRefs
      - lastTransitionTime: "2027-01-04T22:07:50Z"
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
    creationTimestamp: "2027-01-04T22:07:50Z"
    generation: 1
    name: front
    namespace: shop
    resourceVersion: "281"
    uid: 6af791bc-db49-4320-b9e0-be3f8db66a8a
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
      - lastTransitionTime: "2027-01-04T22:07:50Z"
        message: The route is attached
        observedGeneration: 1
        reason: Accepted
        status: "True"
        type: Accepted
      - lastTransitionTime: "2027-01-04T22:07:50Z"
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
    creationTimestamp: "2027-01-04T22:07:52Z"
    finalizers:
    - orchestra.dev/snapshot-protection
    generation: 2
    name: monday
    namespace: shop
    resourceVersion: "453"
    uid: 8ba91284-9145-4671-8ae6-9b798fea1222
  spec:
    source:
      persistentVolumeClaimName: data-db-0
    volumeSnapshotClassName: local
  status:
    boundVolumeSnapshotContentName: snapcontent-8ba91284-9145-4671-8ae6-9b798fea1222
    creationTime: "2027-01-04T22:07:52Z"
    readyToUse: true
    restoreSize: 1Mi
- apiVersion: snapshot.storage.k8s.io/v1
  deletionPolicy: Delete
  driver: orchestra.dev/local
  kind: VolumeSnapshotClass
  metadata:
    annotations:
      snapshot.storage.kubernetes.io/is-default-class: "true"
    creationTimestamp: "2027-01-04T22:07:52Z"
    generation: 1
    name: local
    resourceVersion: "443"
    uid: 9d1451bc-c232-43b9-9b17-092217797e28
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshotContent
  metadata:
    creationTimestamp: "2027-01-04T22:07:52Z"
    finalizers:
    - snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection
    generation: 1
    name: snapcontent-8ba91284-9145-4671-8ae6-9b798fea1222
    resourceVersion: "451"
    uid: 3ffb6f73-20d7-46e1-8199-8e8f4669c07c
  spec:
    deletionPolicy: Delete
    driver: orchestra.dev/local
    source:
      volumeHandle: pvc-ba10310d-f4de-4680-a60e-60e9cd164d31
    sourceVolumeMode: Filesystem
    volumeSnapshotClassName: local
    volumeSnapshotRef:
      apiVersion: snapshot.storage.k8s.io/v1
      kind: VolumeSnapshot
      name: monday
      namespace: shop
      uid: 8ba91284-9145-4671-8ae6-9b798fea1222
  status:
    creationTime: 1799100472000000000
    readyToUse: true
    restoreSize: 1048576
    snapshotHandle: snapshot-8ba91284-9145-4671-8ae6-9b798fea1222
kind: List
metadata:
  resourceVersion: ""
