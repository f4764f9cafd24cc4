# `cluster`, with a bucket for the older records of tiered topics. Put in your bucket and its region.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../cluster
components:
  - ../../components/tiered
configMapGenerator:
  - name: ketcd
    behavior: merge
    literals:
      - KETCD_REMOTE_STORAGE_URL=s3://amzn-s3-demo-bucket/ketcd
      - KETCD_REMOTE_STORAGE_REGION=eu-central-1
