# A service that embeds Skiff: examples/embed, as read replicas of the cluster in kubernetes.yaml.
# docs/scaling.md explains it.
#
# Before you apply it:
# - Apply kubernetes.yaml, with its secret.
# - Build an image of your program, and replace the one below.
# - The example serves HTTPS with the secret's CA, see docs/tls.md. Its requests for data need an
#   access token, see docs/security.md.
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector:
    app: web
  ports:
    - name: http
      port: 8080
---
apiVersion: v1
kind: Service
metadata:
  name: web-pods # lists all pods for prometheus.yaml
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: web
  ports:
    - name: http
      port: 8080
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: web
spec:
  maxUnavailable: 1 # a percentage would be rounded up, and exceed that of the rollout
  selector:
    matchLabels:
      app: web
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 12
  strategy:
    rollingUpdate:
      maxSurge: 25%
      maxUnavailable: 25% # rounded down, so use 1 with fewer than four replicas
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
    spec:
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: web
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: web
          image: registry.example/embed:1
          command: [embed]
          args:
            - -http=:8080
            - -raft=$(POD_IP):9490 # with IPv6: [$(POD_IP)]:9490
            - -dir=/data/$(POD_IP) # a directory belongs to one address, and a reboot can change that
            - -nonvoter
            - -leave-on-stop
            - -join=skiff-0.skiff:9490,skiff-1.skiff:9490,skiff-2.skiff:9490
            - -secret-file=/secret/cluster.secret
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: GOMEMLIMIT
              valueFrom:
                resourceFieldRef:
                  resource: limits.memory
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 250m
              memory: 1Gi
            limits:
              memory: 1Gi
          ports:
            - name: http
              containerPort: 8080
            - name: skiff # the voters connect to this port
              containerPort: 9490
          readinessProbe:
            httpGet:
              scheme: HTTPS
              port: 8080
              path: /readyz
            periodSeconds: 2
          livenessProbe:
            httpGet:
              scheme: HTTPS
              port: 8080
              path: /healthz
            failureThreshold: 30
          lifecycle:
            preStop: # lets the service stop sending requests before SIGTERM; needs Kubernetes 1.30
              sleep:
                seconds: 5
          volumeMounts:
            - name: data
              mountPath: /data
            - name: secret
              mountPath: /secret
      volumes:
        - name: data
          emptyDir: {}
        - name: secret
          secret:
            secretName: skiff-secret
