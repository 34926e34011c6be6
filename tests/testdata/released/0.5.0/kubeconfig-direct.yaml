apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUI1RENDQVl1Z0F3SUJBZ0lVSHIwaWphNThXZVZEelhkWGVYcDZ1dUJPdXNZd0NnWUlLb1pJemowRUF3SXcKUHpFOU1Ec0dBMVVFQXd3MGIzSmphR1Z6ZEhKaElHRjFkR2h2Y21sMGVTQTNOMlkwTXpjMk5HWTJabU00WVdKaApOR05oTlRrNU56UmpZVFV6WWpGaE9UQWdGdzAzTURBeE1ERXdNREF3TURCYUdBODVPVGs1TVRJek1USXpOVGsxCk9Wb3dQekU5TURzR0ExVUVBd3cwYjNKamFHVnpkSEpoSUdGMWRHaHZjbWwwZVNBM04yWTBNemMyTkdZMlptTTQKWVdKaE5HTmhOVGs1TnpSallUVXpZakZoT1RCWk1CTUdCeXFHU000OUFnRUdDQ3FHU000OUF3RUhBMElBQk5qYQpDVW96dXVoVTllWXJVYzg3cDFXM0RpZEkwQXR0YVZ2K05hZmxNODlwRi9xMXplWEJJc1dKVG5LTFlheVpxNStuCk1YbHp1V1N2ZUtReGZYZW83YnlqWXpCaE1BOEdBMVVkRXdFQi93UUZNQU1CQWY4d0RnWURWUjBQQVFIL0JBUUQKQWdHR01CMEdBMVVkRGdRV0JCUXZyVmxoNnQ1QnEzK3FpaS9xeWplRkFERzFhekFmQmdOVkhTTUVHREFXZ0JRdgpyVmxoNnQ1QnEzK3FpaS9xeWplRkFERzFhekFLQmdncWhrak9QUVFEQWdOSEFEQkVBaUF6a3BZNzhOa255OXBHCnBHUzhwSHVobXR5amFlbUtSNXRsS1JsbnJSSUpnZ0lnS3ZVQXpSbGJmQ1VBcTBjSHVPQ1JQZmJEMDRjQ3h2dTcKOEhkVjV2WjRhUzQ9Ci0tLS0tRU5EIENFUlRJRklDQVRFLS0tLS0K
    extensions:
    - extension:
        written-by: orchestra config kubeconfig
      name: orchestra.dev
    server: https://127.84.0.2:7170
    tls-server-name: orchestra.cluster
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
    extensions:
    - extension:
        written-by: orchestra config kubeconfig
      name: orchestra.dev
    token: 7rfqe2mf.vgbp6vxsmako3c6uu4rc4asxmrgtuwql
