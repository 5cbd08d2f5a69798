{{- range $number := until 3 }}
{{- $pod := printf "%s-%d" $.Release.Name $number }}
---
# The pods of a StatefulSet can only share a Secret, which would give every kubelet all keys. So a Job beside each pod
# copies that pod's own Secret to its claims.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $pod }}-keys-{{ $.Release.Revision }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
spec:
  # A finished Job keeps its claims from being deleted.
  ttlSecondsAfterFinished: 600
  template:
    spec:
      restartPolicy: OnFailure
      {{- include "quorate.pod" $ | nindent 6 }}
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {statefulset.kubernetes.io/pod-name: {{ $pod }}}}
      containers:
        {{- range $part, $user := dict "agent" 990 "plane" 991 }}
        - name: {{ $part }}
          image: {{ $.Values.image | quote }}
          command: [quorate-node, keys]
          resources: {{ toJson $.Values.resources.proxy }}
          securityContext: {{- include "quorate.unprivileged" $user | nindent 12 }}
          volumeMounts:
            - {name: keys, mountPath: /config, subPath: {{ $part }}, readOnly: true}
            - {name: {{ $part }}, mountPath: /var/lib/quorate}
        {{- end }}
      volumes:
        - {name: keys, secret: {secretName: {{ $pod }}-keys, defaultMode: 0440}}
        - {name: agent, persistentVolumeClaim: {claimName: state-{{ $pod }}}}
        - {name: plane, persistentVolumeClaim: {claimName: plane-{{ $pod }}}}
{{- end }}
