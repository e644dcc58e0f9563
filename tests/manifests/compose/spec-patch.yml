services:
  web:
    image: web
    x-spec: {TaskTemplate: {ContainerSpec: {Env: [UNSET]}}}
