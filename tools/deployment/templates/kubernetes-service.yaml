---
# The @service servers of the replicas that are ready. Put a proxy with TLS in front of it.
apiVersion: v1
kind: Service
metadata:
  name: "@name-@service"
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: "@name"
  ports:
    - {name: @service, port: @port}
