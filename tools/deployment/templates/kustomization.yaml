apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: "@namespace"
resources:
  - kubernetes.yaml
# With fixed names, renewed certificates reach running pods, and new settings restart none.
generatorOptions:
  disableNameSuffixHash: true
configMapGenerator:
  - name: "@name"
    files:
      - leftfold.toml
secretGenerator:
  - name: "@name"
    files:
      - certificates/ca.pem
      - certificates/tokens
@keys
