# The defaults, with a bucket for the older records of tiered topics. Put in your bucket and its region.
#   kubectl create secret generic ketcd-store --from-file=credentials
tiered:
  url: s3://amzn-s3-demo-bucket/ketcd
  region: eu-central-1
  credentialsSecret: ketcd-store
