apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUI1RENDQVl1Z0F3SUJBZ0lVSHIwaWphNThXZVZEelhkWGVYcDZ1dUJPdXNZd0NnWUlLb1pJemowRUF3SXcKUHpFOU1Ec0dBMVVFQXd3MGIzSmphR1Z6ZEhKaElHRjFkR2h2Y21sMGVTQTNOMlkwTXpjMk5HWTJabU00WVdKaApOR05oTlRrNU56UmpZVFV6WWpGaE9UQWdGdzAzTURBeE1ERXdNREF3TURCYUdBODVPVGs1TVRJek1USXpOVGsxCk9Wb3dQekU5TURzR0ExVUVBd3cwYjNKamFHVnpkSEpoSUdGMWRHaHZjbWwwZVNBM04yWTBNemMyTkdZMlptTTQKWVdKaE5HTmhOVGs1TnpSallUVXpZakZoT1RCWk1CTUdCeXFHU000OUFnRUdDQ3FHU000OUF3RUhBMElBQk5qYQpDVW96dXVoVTllWXJVYzg3cDFXM0RpZEkwQXR0YVZ2K05hZmxNODlwRi9xMXplWEJJc1dKVG5LTFlheVpxNStuCk1YbHp1V1N2ZUtReGZYZW83YnlqWXpCaE1BOEdBMVVkRXdFQi93UUZNQU1CQWY4d0RnWURWUjBQQVFIL0JBUUQKQWdHR01CMEdBMVVkRGdRV0JCUXZyVmxoNnQ1QnEzK3FpaS9xeWplRkFERzFhekFmQmdOVkhTTUVHREFXZ0JRdgpyVmxoNnQ1QnEzK3FpaS9xeWplRkFERzFhekFLQmdncWhrak9QUVFEQWdOSEFEQkVBaUF6a3BZNzhOa255OXBHCnBHUzhwSHVobXR5amFlbUtSNXRsS1JsbnJSSUpnZ0lnS3ZVQXpSbGJmQ1VBcTBjSHVPQ1JQZmJEMDRjQ3h2dTcKOEhkVjV2WjRhUzQ9Ci0tLS0tRU5EIENFUlRJRklDQVRFLS0tLS0K
    extensions:
    - extension:
        written-by: orchestra config kubeconfig
      name: orchestra.dev
    server: https://127.0.0.1:17565
  name: orchestra-ada
contexts:
- context:
    cluster: orchestra-ada
    extensions:
    - extension:
        written-by: orchestra config kubeconfig
      name: orchestra.dev
    user: orchestra-ada
  name: orchestra-ada
current-context: orchestra-ada
kind: Config
users:
- name: orchestra-ada
  user:
    exec:
      apiVersion: client.authentication.k8s.io/v1
      args:
      - -P
      - -m
      - orchestra.cli.kubeconfig.plugin
      - /home/ada/.orchestra/kubeconfig/01be30dd.json
      command: /opt/orchestra/.venv/bin/python
      installHint: 'Orchestra has moved or is gone. Run: orchestra config kubeconfig'
      interactiveMode: Never
    extensions:
    - extension:
        written-by: orchestra config kubeconfig
      name: orchestra.dev
