apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  replicas: 3
  serviceName: {{ .Release.Name }}-nodes
  # No pod becomes ready without a majority.
  podManagementPolicy: Parallel
  # A rolling update of such pods would stop a second one while the first is down. The script `update` replaces them.
  updateStrategy: {type: OnDelete}
  # A standby that streams still has to catch up, and its etcd member to rejoin.
  minReadySeconds: 15
  selector:
    matchLabels: {{- include "quorate.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "quorate.labels" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: database
    spec:
      # The agent takes up to 40 s to hand over and stop the server.
      terminationGracePeriodSeconds: 60
      {{- include "quorate.pod" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" .Values.topologyKey "labelSelector" (dict "matchLabels" (include "quorate.labels" . | fromYaml)) }}
          {{- if eq .Values.spread "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
          {{- end }}
      # Sidecars stop after the database's container, which needs them to hand over.
      initContainers:
        - name: plane
          restartPolicy: Always
          image: {{ .Values.image | quote }}
          command: [quorate-node, plane]
          readinessProbe: {tcpSocket: {port: 7430}, periodSeconds: 2}
          resources: {{ toJson .Values.resources.plane }}
          securityContext: {{- include "quorate.unprivileged" 991 | nindent 12 }}
          volumeMounts:
            - {name: plane, mountPath: /var/lib/quorate}
            - {name: plane-files, mountPath: /etc/quorate}
            - {name: scratch, mountPath: /tmp, subPath: plane}
        - name: proxy
          restartPolicy: Always
          image: {{ .Values.image | quote }}
          command:
            - quorate-proxy
            - "5432"
            {{- range until 3 }}
            - {{ $.Release.Name }}-{{ . }}.{{ $.Release.Name }}-nodes.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
            {{- end }}
          ports: [{name: writes, containerPort: 5000}, {name: reads, containerPort: 5001}]
          # A container has one probe, so this one asks the agent. The disruption budget must not count a pod without a vote.
          readinessProbe: {httpGet: {path: /voter, port: 7421}, periodSeconds: 1, timeoutSeconds: 2}
          resources: {{ toJson .Values.resources.proxy }}
          securityContext: {{- include "quorate.unprivileged" 65534 | nindent 12 }}
          volumeMounts:
            - {name: scratch, mountPath: /tmp, subPath: proxy}
      containers:
        - name: database
          image: {{ .Values.image | quote }}
          command: [quorate-node, agent]
          # There is no liveness probe: only the agent can tell a hung server from one that recovers or clones.
          # A ready pod stays so for a minute, so that a failover takes no proxy out of the Services.
          readinessProbe:
            httpGet: {path: /readiness, port: 7421}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 30
          resources: {{ toJson .Values.resources.database }}
          securityContext: {{- include "quorate.unprivileged" 990 | nindent 12 }}
          volumeMounts:
            - {name: state, mountPath: /var/lib/quorate}
            - {name: data, mountPath: /var/lib/postgresql}
            - {name: agent-files, mountPath: /etc/quorate}
            - {name: shm, mountPath: /dev/shm}
            - {name: scratch, mountPath: /tmp, subPath: database}
            - {name: scratch, mountPath: /run/postgresql, subPath: sockets}
      volumes:
        - {name: agent-files, emptyDir: {medium: Memory}}
        - {name: plane-files, emptyDir: {medium: Memory}}
        - {name: shm, emptyDir: {medium: Memory}}
        - {name: scratch, emptyDir: {}}
  volumeClaimTemplates:
    {{- range list "data" "state" "plane" }}
    - metadata: {name: {{ . }}}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ get $.Values.storage . }}}}
    {{- end }}
