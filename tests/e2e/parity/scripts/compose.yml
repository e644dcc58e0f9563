name: app
services:
  page:
    image: busybox
    command: sh -c 'echo page >/www/index.html; exec httpd -f -p 80 -h /www'
    stop_signal: KILL
    environment: [EDITION]
    networks:
      default:
      ov: {aliases: [front]}
  side:
    image: busybox
    command: sh -c 'echo side >/www/index.html; exec httpd -f -p 80 -h /www'
    stop_signal: KILL
  pinned:
    image: busybox
    command: sh -c 'echo pinned $$EDITION >/www/index.html; exec httpd -f -p 80 -h /www'
    stop_signal: KILL
    environment: [EDITION]
    networks:
      ov: {ipv4_address: 10.77.6.99}
networks:
  ov: {external: true}
