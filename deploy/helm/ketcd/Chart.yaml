apiVersion: v2
name: ketcd
description: A Kafka-protocol broker whose cluster metadata lives in etcd
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.28.0-0"
