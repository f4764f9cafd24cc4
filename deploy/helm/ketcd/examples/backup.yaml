# With backups of the metadata.
backup:
  enabled: true
