# For the Prometheus Operator. Add the labels by which your Prometheus selects such objects.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: "@name"
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: "@name"
  podMetricsEndpoints:
    - port: metrics
      # A pod keeps its name when it is replaced, but not its address.
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: "@name"
spec:
@rules
