# The defaults, with a live copy of some topics of another Kafka. Put in its address.
#   kubectl create secret generic ketcd-source --from-file=client.properties --from-file=ca.crt
mirror:
  enabled: true
  from: old-kafka.example.com:9093
  fromSecret: ketcd-source
  topics: ["orders.*"]
