{{- $store := .Values.store }}
{{- $builtin := eq $store.type "builtin" }}
{{- if not (has $store.type (list "builtin" "postgres" "mongodb")) }}
  {{- fail "store.type must be builtin, postgres or mongodb" }}
{{- else if and $builtin (lt (int .Values.replicas) (int $store.builtin.replicas)) }}
  {{- fail "replicas must be at least store.builtin.replicas" }}
{{- else if and .Values.tls.secret (or .Values.tls.csi.issuer (not .Values.tls.identities)) }}
  {{- fail "tls.secret needs tls.identities, and excludes tls.csi" }}
{{- else if and (.Values.jwt).issuer (not .Values.policy) }}
  {{- fail "jwt.issuer needs a policy; without one, users can do nothing" }}
{{- end }}
apiVersion: apps/v1
kind: {{ ternary "StatefulSet" "Deployment" $builtin }}
metadata:
  name: {{ .Release.Name }}
  {{- if $builtin }}
  annotations: # for the next upgrade's quorum check
    meshnode/template: {{ include "meshnode.template" . | sha256sum | quote }}
    meshnode/store-replicas: {{ quote $store.builtin.replicas }}
    meshnode/skip-quorum-check: {{ quote .Values.skipQuorumCheck }}
  {{- end }}
spec:
  replicas: {{ .Values.replicas }}
  minReadySeconds: 15 # lets a broken app crash before the next pod restarts
  selector:
    matchLabels: {{ include "meshnode.selector" . }}
  {{- if $builtin }}
  serviceName: {{ .Release.Name }}-peers
  podManagementPolicy: Parallel # the first pod is not ready until the others run
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: {{ $store.builtin.size }}}
        {{- with $store.builtin.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
  {{- else }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  {{- end }}
  {{- include "meshnode.template" . }}

{{- /* Any change to this restarts all pods, so it must not depend on .Values.replicas. */}}
{{- define "meshnode.template" }}
{{- $app := .Values.app }}
{{- $store := .Values.store }}
{{- $builtin := eq $store.type "builtin" }}
{{- $host := include "meshnode.host" . }}
{{- /* A single copy has no majority to wait for. */}}
{{- $database := ternary $store.mongodb $store.postgres (eq $store.type "mongodb") }}
{{- $quorumWait := ternary (int $store.builtin.quorumWaitSeconds) 0 (and $builtin (gt (int $store.builtin.replicas) 1)) }}
  template:
    metadata:
      labels: {{ include "meshnode.selector" . }}
      annotations: {{ merge (dict "checksum/config" (toJson .Values.config | sha256sum)) .Values.podAnnotations | toJson }}
    spec:
      {{- include "meshnode.pod" . | nindent 6 }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ add $quorumWait .Values.shutdownDelaySeconds .Values.drainTimeoutSeconds 15 }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: {{ .Values.zoneSpread }}
          maxSkew: 1
          labelSelector:
            matchLabels: {{ include "meshnode.selector" . }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ include "meshnode.selector" . }}
      initContainers:
        {{- if include "meshnode.issuesCertificates" . }}
        - name: issue-cert
          {{- include "meshnode.issuer" . | nindent 10 }}
            - {{ $host }}
            - --force
        - name: renew-cert
          restartPolicy: Always
          {{- include "meshnode.issuer" . | nindent 10 }}
            - {{ $host }}
            - --renew={{ .Values.tls.renew }}
            - --output=json
        {{- end }}
        {{- if $app.image }}
        # Kubernetes stops a sidecar container only after the node has drained and exited.
        - name: app
          restartPolicy: Always
          image: {{ quote $app.image }}
          command: {{ toJson $app.command }}
          env:
            - {name: MESHNODE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- if $app.port }}
            - {name: PORT, value: {{ quote $app.port }}}
            {{- else }}
            {{- include "meshnode.appConnection" . | nindent 12 }}
            {{- end }}
            {{- range $app.env }}
            - {{ toJson . }}
            {{- end }}
          resources: {{ toJson $app.resources }}
          {{- include "meshnode.restricted" . | nindent 10 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
        {{- end }}
      containers:
        - name: node
          {{- include "meshnode.container" . | nindent 10 }}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: MESHNODE_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: MESHNODE_BOOTSTRAP_EXPECT, valueFrom: {configMapKeyRef: {name: {{ .Release.Name }}, key: bootstrap-expect}}}
            {{- if not $app.image }}
            {{- range $app.env }}
            - {{ toJson . }}
            {{- end }}
            {{- else if not $app.port }}
            {{- include "meshnode.appConnection" . | nindent 12 }}
            {{- end }}
          {{- with (.Values.backup).secret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
              prefix: MESHNODE_BACKUP_ # so that the app does not inherit them
          {{- end }}
          args:
            - run
            - --config=/config/meshnode.yaml
            - --name=$(POD_NAME)
            - --bind=0.0.0.0:7101
            - --advertise=$(POD_IP):7101
            - --join={{ include "meshnode.seeds" . }}
            - --cluster={{ .Values.config.cluster | default .Release.Name }}
            - --gossip-key=@/secret/gossip.key
            - --shutdown-delay={{ .Values.shutdownDelaySeconds }}s
            - --drain-timeout={{ .Values.drainTimeoutSeconds }}s
            - --http=0.0.0.0:7180
            - --http-token=@/secret/tokens
            {{- if include "meshnode.issuesCertificates" . }}
            - --http-cert=/tls/{{ $host }}.crt
            - --http-key=/tls/{{ $host }}.key
            {{- end }}
            {{- if (.Values.jwt).issuer }}
            - --http-public=0.0.0.0:7181
            - {{ print "--jwt-audience=" (required "set jwt.audience" .Values.jwt.audience) | quote }}
            {{- if .Values.jwt.keys }}
            - {{ print "--jwt-issuer=" .Values.jwt.issuer " keys=/config/jwt-keys" | quote }}
            {{- else }}
            - {{ print "--jwt-issuer=" .Values.jwt.issuer | quote }}
            {{- end }}
            {{- range .Values.jwt.origins }}
            - {{ print "--http-origin=" . | quote }}
            {{- end }}
            {{- end }}
            {{- if .Values.policy }}
            - --policy=/config/policy.yaml
            {{- end }}
            {{- if $builtin }}
            - --store=builtin
            - --store-replicas={{ $store.builtin.replicas }}
            - --data-dir=/var/lib/meshnode/data
            {{- else }}
            - {{ print "--store=" (required (printf "set store.%s.url" $store.type) $database.url) | quote }}
            {{- if $database.passwordSecret }}
            - --store-password-file=/database/password
            {{- end }}
            {{- end }}
            {{- if (.Values.backup).to }}
            - {{ print "--backup-to=" .Values.backup.to | quote }}
            - {{ print "--backup-schedule=" .Values.backup.schedule | quote }}
            - --backup-keep={{ int .Values.backup.keep }}
            {{- range .Values.backup.encryptTo }}
            - {{ print "--backup-encrypt-to=" . | quote }}
            {{- end }}
            {{- end }}
            {{- if and $app.image $app.port }}
            - --app=http://127.0.0.1:{{ $app.port }}
            {{- else if and $app.command (not $app.image) }}
            {{- prepend $app.command "--" | toYaml | nindent 12 }}
            {{- end }}
          ports:
            - {name: mesh, containerPort: 7101, protocol: TCP}
            - {name: gossip, containerPort: 7101, protocol: UDP}
            - {name: https, containerPort: 7180}
            {{- if (.Values.jwt).issuer }}
            - {name: public, containerPort: 7181}
            {{- end }}
          {{- if $quorumWait }}
          lifecycle:
            preStop:
              exec: {command: [/usr/bin/meshnode, store, can-stop, --self, --timeout={{ $quorumWait }}s]}
          {{- end }}
          startupProbe:
            httpGet: {scheme: HTTPS, port: 7180, path: /livez}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {scheme: HTTPS, port: 7180, path: /livez}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {scheme: HTTPS, port: 7180, path: /readyz}
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: secret, mountPath: /secret, readOnly: true}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- if .Values.tls.trustBundle }}
            - {name: trust, mountPath: /trust, readOnly: true}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
            {{- if $builtin }}
            - {name: data, mountPath: /var/lib/meshnode}
            {{- else if $database.passwordSecret }}
            - {name: database, mountPath: /database, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- $cert := dict "dns-names" (print "${POD_NAME}," $host) "key-usages" "digital signature,server auth,client auth" }}
        {{- include "meshnode.credentials" (list . .Values.tls.secret $cert) | nindent 8 }}
        - {name: config, configMap: {name: {{ .Release.Name }}}}
        - {name: tmp, emptyDir: {}}
        {{- with $database.passwordSecret }}
        - {name: database, secret: {secretName: {{ quote . }}, items: [{key: password, path: password}]}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
