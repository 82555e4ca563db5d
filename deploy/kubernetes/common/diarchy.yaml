apiVersion: v1
kind: Service
metadata:
  name: diarchy # for clients
  labels: {app.kubernetes.io/name: diarchy}
spec:
  selector: {app.kubernetes.io/name: diarchy}
  ports:
    - {name: client, port: 7960, targetPort: client}
---
apiVersion: v1
kind: Service
metadata:
  name: diarchy-nodes # by which the nodes find each other, and Prometheus finds them
  labels: {app.kubernetes.io/name: diarchy}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # a node is ready only after it has found the others
  selector: {app.kubernetes.io/name: diarchy}
  ports:
    - {name: gossip, port: 7946, targetPort: gossip}
    - {name: gossip-udp, port: 7946, targetPort: gossip-udp, protocol: UDP}
    - {name: peer, port: 7950, targetPort: peer}
    - {name: client, port: 7960, targetPort: client}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: diarchy
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: diarchy}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: diarchy
  labels: {app.kubernetes.io/name: diarchy}
spec:
  serviceName: diarchy-nodes
  # Drain nodes before you lower this. Do not let a retention policy delete their claims:
  # recovering a lost quorum scales to 0.
  replicas: 3
  # All nodes start together, because none is ready without the others. Updates still
  # restart one node at a time, each after the one before is ready.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {partition: 0} # so that an apply ends a forgotten pause
  selector:
    matchLabels: {app.kubernetes.io/name: diarchy}
  template:
    metadata:
      labels: {app.kubernetes.io/name: diarchy}
    spec:
      terminationGracePeriodSeconds: 50 # for preStop, and for the node to hand over its leaderships
      automountServiceAccountToken: false
      enableServiceLinks: false # their variables would look like settings of Diarchy
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # A pod's volume keeps it in its first zone. ScheduleAnyway lets the pods start on nodes without zones too.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: diarchy}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: diarchy}
      containers:
        - name: diarchy
          image: diarchy
          args: [agent, -c, /etc/diarchy/node.hcl]
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Empty unless Kubernetes copies this label from the node to the pod: see docs/operating/kubernetes.md.
            - name: DIARCHY_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - {name: DIARCHY_CLIENT_ADVERTISE, value: "$(POD).diarchy-nodes.$(NAMESPACE).svc:7960"}
            - {name: DIARCHY_TLS_CERT_FILE, value: /run/diarchy/$(POD).pem}
            - {name: DIARCHY_TLS_KEY_FILE, value: /run/diarchy/$(POD)-key.pem}
            # For 'kubectl exec diarchy-0 -- diarchy …'.
            - {name: DIARCHY_CA_FILE, value: /run/diarchy/ca.pem}
            - {name: DIARCHY_TOKEN_FILE, value: /run/diarchy/token}
          ports:
            - {name: gossip, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            - {name: peer, containerPort: 7950}
            - {name: client, containerPort: 7960}
          # A pod is not ready before this probe has passed, so updates and evictions wait until
          # its replicas have caught up. Killing the node would only make that take longer.
          startupProbe:
            httpGet: {path: /readyz/restart, port: client, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1000000 # more than three weeks
          livenessProbe:
            httpGet: {path: /healthz, port: client, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # whether the Service sends clients here
            httpGet: {path: /readyz/clients, port: client, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            preStop: # keep serving until the Service has stopped sending new connections here
              sleep: {seconds: 5}
          resources:
            # Keep both amounts of memory equal. The node refuses writes before it reaches its
            # limit, but Kubernetes may evict a pod as soon as it uses more than it has requested.
            requests: {cpu: 250m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/diarchy}
            - {name: config, mountPath: /etc/diarchy}
            - {name: secrets, mountPath: /run/diarchy}
      volumes:
        - name: config
          configMap: {name: diarchy}
        - name: secrets
          secret: {secretName: diarchy, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
