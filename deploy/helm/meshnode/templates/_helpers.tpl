{{/* Selects the nodes, but not the pods of the jobs. */}}
{{- define "meshnode.selector" -}}
{app.kubernetes.io/name: meshnode, app.kubernetes.io/instance: {{ quote .Release.Name }}}
{{- end }}

{{- define "meshnode.host" }}{{ .Release.Name }}.{{ .Release.Namespace }}.svc{{ end }}
{{- define "meshnode.seeds" }}{{ .Release.Name }}-peers.{{ .Release.Namespace }}.svc:7101{{ end }}

{{/* Not empty if the pods issue their own certificates, with the CA's key. */}}
{{- define "meshnode.issuesCertificates" }}{{ if not (or .Values.tls.csi.issuer .Values.tls.secret) }}true{{ end }}{{ end }}

{{- define "meshnode.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false {{- /* a service named meshnode would add MESHNODE_* variables */}}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "meshnode.restricted" -}}
securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
{{- end }}

{{/*
A container that runs meshnode. Its credentials are variables, so that commands in "kubectl exec"
find them too. The caller may append to env.
*/}}
{{- define "meshnode.container" -}}
{{- $mounted := not (include "meshnode.issuesCertificates" .) -}}
image: {{ required "set image" .Values.image | quote }}
command: [/usr/bin/meshnode]
{{ include "meshnode.restricted" . }}
env:
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: MESHNODE_TLS_CA, value: {{ if .Values.tls.trustBundle }}/trust{{ else if $mounted }}/tls{{ else }}/secret{{ end }}/ca.crt}
  - {name: MESHNODE_TLS_CERT, value: /tls/{{ if $mounted }}tls{{ else }}$(POD_NAME){{ end }}.crt}
  - {name: MESHNODE_TLS_KEY, value: /tls/{{ if $mounted }}tls{{ else }}$(POD_NAME){{ end }}.key}
  {{- with .Values.tls.identities }}
  - {name: MESHNODE_TLS_IDENTITY, value: {{ join "," . | quote }}}
  {{- end }}
{{- end }}

{{/* The variables with which an SDK app in its own container connects to the node. Both need them. */}}
{{- define "meshnode.appConnection" -}}
- {name: MESHNODE_APP_SOCKET, value: "127.0.0.1:7190"}
- {name: MESHNODE_APP_SECRET, valueFrom: {secretKeyRef: {name: {{ quote .Values.secret }}, key: app.key}}}
{{- end }}

{{/* A container that issues the pod's certificates. No other mounts the CA's key. The caller appends to args. */}}
{{- define "meshnode.issuer" -}}
{{ include "meshnode.container" . }}
resources:
  requests: {cpu: 10m, memory: 32Mi}
volumeMounts:
  - {name: ca, mountPath: /ca, readOnly: true}
  - {name: tls, mountPath: /tls}
args:
  - cert
  - issue
  - --dir=/ca
  - --out=/tls
  - --days={{ .Values.tls.days }}
  - $(POD_NAME)
{{- end }}

{{/* The volumes with credentials. It takes the root context, the Secret that may hold the certificate, and its CSI attributes. */}}
{{- define "meshnode.credentials" -}}
{{- $values := (first .).Values -}}
{{- with $values.tls.trustBundle -}}
- {name: trust, configMap: {name: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}}
{{ end -}}
- name: secret
  secret:
    secretName: {{ required "set secret" $values.secret | quote }}
    items:
      - {key: gossip.key, path: gossip.key}
      - {key: tokens, path: tokens}
{{- if include "meshnode.issuesCertificates" (first .) }}
      - {key: ca.crt, path: ca.crt}
- name: ca
  secret: {secretName: {{ quote $values.secret }}}
- name: tls
  emptyDir: {medium: Memory}
{{- else if $values.tls.secret }}
- name: tls
  secret: {secretName: {{ required "tls.secret needs tls.adminSecret" (index . 1) | quote }}}
{{- else }}
- name: tls
  csi:
    driver: csi.cert-manager.io
    readOnly: true
    volumeAttributes:
      csi.cert-manager.io/issuer-name: {{ quote $values.tls.csi.issuer }}
      csi.cert-manager.io/issuer-kind: {{ quote $values.tls.csi.issuerKind }}
      csi.cert-manager.io/duration: {{ mul $values.tls.days 24 }}h
      csi.cert-manager.io/fs-group: "65532"
      {{- range $name, $value := last . }}
      csi.cert-manager.io/{{ $name }}: {{ quote $value }}
      {{- end }}
{{- end }}
{{- end }}

{{/* The pod of a job that runs "meshnode store". It takes the root context, the restart policy and the arguments. */}}
{{- define "meshnode.storeCommand" -}}
{{- $root := first . -}}
{{ include "meshnode.pod" $root }}
restartPolicy: {{ index . 1 }}
{{- if include "meshnode.issuesCertificates" $root }}
initContainers:
  - name: issue-cert
    {{- include "meshnode.issuer" $root | nindent 4 }}
      - --client
      - --role=admin
      - --force
{{- end }}
containers:
  - name: store
    {{- include "meshnode.container" $root | nindent 4 }}
    args: {{ concat (list "store") (last .) (list (print "--addr=" (include "meshnode.seeds" $root))) | toJson }}
    volumeMounts:
      - {name: secret, mountPath: /secret, readOnly: true}
      - {name: tls, mountPath: /tls, readOnly: true}
      {{- if $root.Values.tls.trustBundle }}
      - {name: trust, mountPath: /trust, readOnly: true}
      {{- end }}
volumes:
  {{- $cert := dict "common-name" (print "store-" (first (last .))) "uri-sans" "meshnode-role:admin" "key-usages" "digital signature,client auth" }}
  {{- include "meshnode.credentials" (list $root $root.Values.tls.adminSecret $cert) | nindent 2 }}
{{- end }}
