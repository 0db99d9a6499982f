apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  bootstrap-expect: {{ min (add1 (div .Values.replicas 2)) 3 | quote }}
  meshnode.yaml: {{ toYaml .Values.config | quote }}
  {{- with (.Values.jwt).keys }}
  jwt-keys: {{ quote . }}
  {{- end }}
  {{- with .Values.policy }}
  policy.yaml: {{ toYaml . | quote }}
  {{- end }}
