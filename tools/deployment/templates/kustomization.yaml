apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: "@namespace"
resources: @resources
# With fixed names, new tokens reach running pods, and new settings restart none.
generatorOptions:
  disableNameSuffixHash: true
configMapGenerator:
  - name: "@name"
    files:
      - leftfold.toml
secretGenerator:
@secrets
