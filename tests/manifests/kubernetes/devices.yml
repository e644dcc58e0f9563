apiVersion: v1
kind: Pod
metadata: {name: train}
spec:
  containers:
    - {name: train, image: train, resources: {limits: {nvidia.com/gpu: 2}}}
    - {name: encode, image: encode, resources: {requests: {example.com/fpga: 1}}}
