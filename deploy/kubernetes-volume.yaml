# Runs one command on the volume of a pod: "skiff check", "skiff recover", or "mv" from an image that
# has it. "Work on a volume" in docs/kubernetes.md fills in the pod, the image and the command.
apiVersion: batch/v1
kind: Job
metadata:
  name: skiff-volume
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      affinity:
        podAffinity: # while the pod exists, only its machine can mount the volume
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    statefulset.kubernetes.io/pod-name: skiff-0
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: command
          image: registry.example/skiff:0.21.0
          command: [skiff, check, /data/skiff]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: data-skiff-0
