apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: diarchy
spec:
  template:
    spec:
      containers:
        - name: diarchy
          args: [agent, -c, /etc/diarchy]
          env:
            - {name: DIARCHY_TLS_CERT_FILE, $patch: delete}
            - {name: DIARCHY_TLS_KEY_FILE, $patch: delete}
            # This ConfigMap exists only during the installation, so later pods cannot form a second cluster.
            - name: DIARCHY_GOSSIP_BOOTSTRAP_EXPECT
              valueFrom: {configMapKeyRef: {name: diarchy-bootstrap, key: expect, optional: true}}
      volumes:
        - name: config # node.hcl expects the secrets beside it
          configMap: null
          projected:
            defaultMode: 0440
            sources:
              - configMap: {name: diarchy}
              - secret: {name: diarchy}
