services:
  train:
    image: train
    deploy:
      resources:
        reservations:
          devices:
            - {driver: nvidia, count: 2, capabilities: [gpu]}
            - {device_ids: ['0'], capabilities: [tpu]}
  serve: {image: serve, gpus: all, devices: [example.com/fpga=0]}
  render: {image: render, gpus: [{driver: amd, count: 1}]}
