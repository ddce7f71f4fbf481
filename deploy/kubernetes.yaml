# A cluster of three nodes: kubectl apply -f deploy/kubernetes.yaml
# Build the image first (deploy/Dockerfile) and name it below. Pods of every namespace reach the brokers at
# highwater-0.highwater.NAMESPACE.svc.cluster.local:9092 and so on. Pods in the same namespace can also use highwater:9092.
apiVersion: v1
kind: Service
metadata:
  name: highwater
  labels: {app.kubernetes.io/name: highwater}
spec:
  # Each pod gets its own DNS name. Nodes must find each other before they are ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: highwater}
  ports:
    - name: kafka
      port: 9092
    - name: peer
      port: 9192
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: highwater
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: highwater}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: highwater
  labels: {app.kubernetes.io/name: highwater}
spec:
  serviceName: highwater
  replicas: 3
  # Start all pods at once: a new cluster needs all of its controllers, and a restarted cluster needs a majority.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: highwater}
  template:
    metadata:
      labels: {app.kubernetes.io/name: highwater}
    spec:
      # The longest wait of the preStop hook, and two minutes to hand over leaders and close logs.
      terminationGracePeriodSeconds: 604920
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: highwater}
      containers:
        - name: highwater
          image: highwater
          args: ["serve", "--config", "/etc/highwater/server.properties"]
          env:
            # highwater-0 is node 0, and so on.
            - name: HIGHWATER_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The DNS suffix of the pods. If your cluster has a custom domain, change it only here.
            - name: DOMAIN
              value: highwater.$(POD_NAMESPACE).svc.cluster.local
            - name: HIGHWATER_ADVERTISED_LISTENERS
              value: PLAINTEXT://$(POD_NAME).$(DOMAIN):9092
            - name: HIGHWATER_PEER_ADVERTISED_LISTENER
              value: $(POD_NAME).$(DOMAIN):9192
            - name: HIGHWATER_CONTROLLER_QUORUM_VOTERS
              value: 0@highwater-0.$(DOMAIN):9192,1@highwater-1.$(DOMAIN):9192,2@highwater-2.$(DOMAIN):9192
            - name: HIGHWATER_DEFAULT_REPLICATION_FACTOR
              value: "3"
            - name: HIGHWATER_MIN_INSYNC_REPLICAS
              value: "2"
            - name: HIGHWATER_OFFSETS_TOPIC_REPLICATION_FACTOR
              value: "3"
          ports:
            - name: kafka
              containerPort: 9092
            - name: peer
              containerPort: 9192
            - name: admin
              containerPort: 9644
          # An update ignores the disruption budget, and can delete this pod while another is down. The hook keeps the
          # node serving, for up to a week, until the other is back.
          lifecycle:
            preStop:
              exec:
                command: ["highwater", "health", "--config", "/etc/highwater/server.properties", "--before-stop", "604800"]
          # A new pod counts as started only when its replicas and its vote are back, so that the next one waits. That also
          # depends on other nodes, so this probe never gives up.
          startupProbe:
            httpGet:
              path: /syncz
              port: admin
            periodSeconds: 5
            failureThreshold: 2147483647
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            initialDelaySeconds: 10
            periodSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 5
          volumeMounts:
            - name: data
              mountPath: /data
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 50Gi
