# The nodes find each other through this name.
apiVersion: v1
kind: Service
metadata:
  name: greeter-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true # A node is ready only after it has found the others.
  selector: {app: greeter}
  ports:
    - {name: mesh, port: 7101, protocol: TCP}
    - {name: gossip, port: 7101, protocol: UDP}
---
# Your callers use this one.
apiVersion: v1
kind: Service
metadata:
  name: greeter
spec:
  selector: {app: greeter}
  ports:
    - {name: http, port: 8080}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: greeter
spec:
  replicas: 3
  strategy:
    rollingUpdate: {maxSurge: 2, maxUnavailable: 0} # Two new pods can become ready even if all old ones crash.
  selector:
    matchLabels: {app: greeter}
  template:
    metadata:
      labels: {app: greeter}
      annotations: # The mesh's port bypasses a sidecar.
        traffic.sidecar.istio.io/excludeInboundPorts: "7101"
        traffic.sidecar.istio.io/excludeOutboundPorts: "7101"
        config.linkerd.io/skip-inbound-ports: "7101"
        config.linkerd.io/skip-outbound-ports: "7101"
    spec:
      terminationGracePeriodSeconds: 30 # above ShutdownDelay plus DrainTimeout
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - {topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: greeter}}}
      containers:
        - name: greeter
          image: example.com/greeter:1
          command: [/greeter]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: GOSSIP_KEY, valueFrom: {secretKeyRef: {name: greeter-gossip, key: gossip.key}}}
          ports:
            - {name: http, containerPort: 8080}
            - {name: mesh, containerPort: 7101, protocol: TCP}
            - {name: gossip, containerPort: 7101, protocol: UDP}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          livenessProbe:
            httpGet: {port: 8080, path: /livez}
          readinessProbe:
            httpGet: {port: 8080, path: /readyz}
            periodSeconds: 2
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
            - {name: trust, mountPath: /trust, readOnly: true}
      volumes:
        - {name: tls, secret: {secretName: greeter-tls}}
        - {name: trust, configMap: {name: greeter-trust}} # ca.crt, with the old and the new CA while one is replaced
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: greeter
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: greeter}
