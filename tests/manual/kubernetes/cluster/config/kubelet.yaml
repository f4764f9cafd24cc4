apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: false}, webhook: {enabled: false}, x509: {clientCAFile: "@RUN@/cert.pem"}}
authorization: {mode: AlwaysAllow}
address: "@ADDRESS@"
tlsCertFile: "@RUN@/cert.pem"
tlsPrivateKeyFile: "@RUN@/key.pem"
containerRuntimeEndpoint: "unix://@DIR@/containerd.sock"
cgroupDriver: cgroupfs
cgroupRoot: /ketcd-kubernetes/@NAME@
# Also on machines with control groups of version 1.
failCgroupV1: false
enforceNodeAllocatable: []
clusterDNS: [10.100.0.1]
clusterDomain: cluster.local
resolvConf: ""
podLogsDir: "@DIR@/pods"
registerWithTaints: []
# The disk is this machine's: how full it is says nothing about the node.
evictionHard: {nodefs.available: "0%", nodefs.inodesFree: "0%", imagefs.available: "0%", imagefs.inodesFree: "0%", memory.available: "0%"}
imageGCHighThresholdPercent: 100
serializeImagePulls: false
