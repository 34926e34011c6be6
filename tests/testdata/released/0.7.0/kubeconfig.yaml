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
        direct: false
        local-master: ""
        masters: []
      name: orchestra.dev/origin
    server: https://127.0.0.1:17471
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
    exec:
      apiVersion: client.authentication.k8s.io/v1beta1
      args:
      - -c
      - if [ -x "$0" ] && [ -e "$4" ]; then exec "$0" "$@"; fi; echo 'This kubeconfig works only on the computer where Orchestra wrote it. If Orchestra has moved, run `orchestra config kubeconfig` again. For a file that works anywhere, start the masters with --virtual-ip or --cluster-address first, or add --direct.' >&2; exit 127
      - /srv/venv/bin/python
      - -P
      - -m
      - orchestra.cli.kubeconfig.plugin
      - /srv/home/.orchestra/kubeconfig/74cc69bf.json
      command: sh
      env:
      - name: ORCHESTRA_EXEC_CREDENTIAL_VERSION
        value: v1beta1
      installHint: This kubeconfig works only on the computer where Orchestra wrote it. If Orchestra has moved, run `orchestra config kubeconfig` again. For a file that works anywhere, start the masters with --virtual-ip or --cluster-address first, or add --direct.
      interactiveMode: Never
    extensions:
    - extension:
        written-by: orchestra config kubeconfig
      name: orchestra.dev
