policy: policy.yaml
