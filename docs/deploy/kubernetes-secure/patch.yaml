apiVersion: apps/v1
kind: StatefulSet
metadata: {name: hypercache}
spec:
  template:
    spec:
      containers:
        - name: node
          env:
            # These two first, since values can use only what stands above them
            - {name: HYPERCACHE_NODE_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            # Names of single pods, as the certificate has them
            - {name: HYPERCACHE_ADVERTISE, value: "$(HYPERCACHE_NODE_ID).hypercache.$(POD_NAMESPACE).svc:7946"}
            - name: HYPERCACHE_SEED
              value: "hypercache-0.hypercache.$(POD_NAMESPACE).svc:7946,\
                hypercache-1.hypercache.$(POD_NAMESPACE).svc:7946,\
                hypercache-2.hypercache.$(POD_NAMESPACE).svc:7946"
            - {name: HYPERCACHE_TARGET, value: "$(HYPERCACHE_ADVERTISE)"}  # for the commands of preStop
            - {name: HYPERCACHE_TLS_CERT, value: /etc/tls/tls.crt}
            - {name: HYPERCACHE_TLS_KEY, value: /etc/tls/tls.key}
            - {name: HYPERCACHE_TLS_CA, value: /etc/tls/ca.crt}
          readinessProbe: {httpGet: {scheme: HTTPS}}
          volumeMounts: [{name: tls, mountPath: /etc/tls}]
      volumes:
        - {name: tls, secret: {secretName: hypercache-tls, defaultMode: 0440}}
