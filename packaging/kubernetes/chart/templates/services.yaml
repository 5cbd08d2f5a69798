# The pods need each other's addresses to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorate.labels" . | nindent 4 }}
{{- range $suffix, $port := dict "" "writes" "-read" "reads" }}
---
# Every pod's proxy follows the agents, so a role change does not change the endpoints.
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}{{ $suffix }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
spec:
  selector: {{- include "quorate.labels" $ | nindent 4 }}
  ports: [{name: postgresql, port: 5432, targetPort: {{ $port }}}]
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorate.labels" . | nindent 6 }}
