# A cluster of three members. docs/kubernetes.md has the commands.
#
# Before you apply it:
# - Build the image with the Dockerfile, push it, and replace registry.example by your registry.
# - Create the secret skiff-secret, with a file cluster.secret from "skiff secret".
# - In a running cluster with certificate files, keep its SKIFF_TLS_ variables and their volume.
apiVersion: v1
kind: Service
metadata:
  name: skiff
spec:
  clusterIP: None
  publishNotReadyAddresses: true # the members have to find each other before they are ready
  selector:
    app: skiff
  ports:
    - name: skiff
      port: 9490
    - name: metrics # see prometheus.yaml
      port: 9491
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: skiff
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: skiff
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: skiff
spec:
  serviceName: skiff
  # To scale, edit this number and --peer. The next apply would undo a "kubectl scale".
  replicas: 3
  # Bootstrap needs Parallel: no pod is ready until all three run. With Parallel, a RollingUpdate
  # deletes a healthy pod while another is down (kubernetes/kubernetes#96218), which loses the
  # quorum. So changes to the template take effect only through kubernetes-upgrade.sh.
  podManagementPolicy: Parallel
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app: skiff
  template:
    metadata:
      labels:
        app: skiff
    spec:
      affinity:
        podAntiAffinity: # preferred, so that the pods also start on fewer than three machines
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app: skiff
            - weight: 50
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app: skiff
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532 # lets this user open volumes that pods running as root have written
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: skiff
          image: registry.example/skiff:0.21.0
          command: [skiff]
          args:
            - serve
            - $(POD).skiff:9490
            - --listen=0.0.0.0:9490
            - --dir=/data/skiff
            - --peer=skiff-0.skiff:9490,skiff-1.skiff:9490,skiff-2.skiff:9490
            - --join=dns:skiff:9490
            - --http=0.0.0.0:9491
            - --trailing-time=2h
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: GOMEMLIMIT
              valueFrom:
                resourceFieldRef:
                  resource: limits.memory
            # The node reads these, and so does "kubectl exec skiff-0 -- skiff peers".
            - name: SKIFF_NODES
              value: 127.0.0.1:9490 # DNS may be down, or still have the pod's former address
            - name: SKIFF_SECRET_FILE
              value: /secret/cluster.secret
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 500m
              memory: 2Gi
            limits: # none for CPU: throttling delays heartbeats and causes elections
              memory: 2Gi
          ports:
            - name: skiff
              containerPort: 9490
            - name: metrics
              containerPort: 9491
          readinessProbe:
            httpGet:
              scheme: HTTPS
              port: 9491
              path: /readyz
          livenessProbe:
            httpGet:
              scheme: HTTPS
              port: 9491
              path: /healthz
            failureThreshold: 30
          volumeMounts:
            - name: data
              mountPath: /data
            - name: secret
              mountPath: /secret
      volumes:
        - name: secret
          secret:
            secretName: skiff-secret
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
