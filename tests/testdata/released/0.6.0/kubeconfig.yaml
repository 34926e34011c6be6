apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUI1VENDQVl1Z0F3SUJBZ0lVRU5XRW9xVFRZb01JS2lSODNhUlh1aUNrUDdvd0NnWUlLb1pJemowRUF3SXcKUHpFOU1Ec0dBMVVFQXd3MGIzSmphR1Z6ZEhKaElHRjFkR2h2Y21sMGVTQTNaR0ppWlRKak16RTNaVFl5WmpGagpOR0l5TVdKaE5tSXhOREk1TW1Ga01UQWdGdzAzTURBeE1ERXdNREF3TURCYUdBODVPVGs1TVRJek1USXpOVGsxCk9Wb3dQekU5TURzR0ExVUVBd3cwYjNKamFHVnpkSEpoSUdGMWRHaHZjbWwwZVNBM1pHSmlaVEpqTXpFM1pUWXkKWmpGak5HSXlNV0poTm1JeE5ESTVNbUZrTVRCWk1CTUdCeXFHU000OUFnRUdDQ3FHU000OUF3RUhBMElBQlBHTQpjRU9QaExkNjhRanNhekVOY1ZsTGN6TEwyZHFDV3V5Q2dIZkF0TWdLRTY5RlFpSDlNME85YUVjeWZrY2hCU0g1CmRmUVlTYmJFejl6N1JhcUtVdlNqWXpCaE1BOEdBMVVkRXdFQi93UUZNQU1CQWY4d0RnWURWUjBQQVFIL0JBUUQKQWdHR01CMEdBMVVkRGdRV0JCVGFFK1ozUGZFT2pEVzJsS0lSc2dwVHhrSmc4VEFmQmdOVkhTTUVHREFXZ0JUYQpFK1ozUGZFT2pEVzJsS0lSc2dwVHhrSmc4VEFLQmdncWhrak9QUVFEQWdOSUFEQkZBaUVBb1ptRXlRSGVuVTJRCmlGdGZkRTVjdlNsMXFLdDcrMElFQmQ5dmR0Nlk4QmNDSUZjbzA0UmxlenRwWkdhWnFLQUV2dTRCTHRpTHRMY3EKZlVTaXpNUDZvdkJ3Ci0tLS0tRU5EIENFUlRJRklDQVRFLS0tLS0K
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
