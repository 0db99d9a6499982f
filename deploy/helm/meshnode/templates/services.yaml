apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-peers
spec:
  clusterIP: None
  # A node is ready only after it has found its peers through this name.
  publishNotReadyAddresses: true
  selector: {{ include "meshnode.selector" . }}
  ports:
    - {name: mesh, port: 7101, protocol: TCP}
    - {name: gossip, port: 7101, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  selector: {{ include "meshnode.selector" . }}
  ports:
    - {name: https, port: 7180}
{{- if (.Values.jwt).issuer }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-public
spec:
  selector: {{ include "meshnode.selector" . }}
  ports:
    - {name: public, port: 7181, appProtocol: {{ if include "meshnode.issuesCertificates" . }}https{{ else }}http{{ end }}}
{{- end }}
