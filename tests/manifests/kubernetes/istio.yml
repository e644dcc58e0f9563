apiVersion: v1
kind: Pod
metadata: {name: old, labels: {app: api, version: old}}
spec: {containers: [{name: api, image: api}]}
---
apiVersion: v1
kind: Pod
metadata: {name: new, labels: {app: api, version: new}}
spec: {containers: [{name: api, image: api}]}
---
apiVersion: v1
kind: Service
metadata: {name: api}
spec: {selector: {app: api}, ports: [{name: main, port: 80, appProtocol: http}, {name: other, port: 81}]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: api}
spec:
  host: api
  subsets: [{name: old, labels: {version: old}}, {name: new, labels: {version: new}}]
  trafficPolicy:
    loadBalancer: {simple: ROUND_ROBIN}
    tls: {mode: ISTIO_MUTUAL}
    outlierDetection: {consecutive5xxErrors: 3, baseEjectionTime: 1m, interval: 5s}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: api}
spec:
  hosts: [api]
  gateways: [mesh, public]
  http:
  - name: rest
    route:
    - {destination: {host: api, subset: old, port: {number: 80}}, weight: 90}
    - {destination: {host: api, subset: new}, weight: 10}
    timeout: 3s
    retries: {attempts: 4, retryOn: 5xx}
  - match: [{uri: {prefix: /beta}}]
    route: [{destination: {host: api, subset: new}}]
---
apiVersion: v1
kind: Pod
metadata: {name: search, labels: {app: search}}
spec: {containers: [{name: search, image: search}]}
---
apiVersion: v1
kind: Service
metadata: {name: search}
spec: {selector: {app: search}, ports: [{name: grpc, port: 9000}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: search}
spec:
  hosts: [search]
  http: [{route: [{destination: {host: search, port: {number: 9001}}}]}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: search-retries}
spec:
  hosts: [search]
  http: [{route: [{destination: {host: search}}], retries: {attempts: 1, perTryTimeout: 2s}}]
