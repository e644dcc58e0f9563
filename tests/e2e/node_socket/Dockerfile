FROM swarm/test
CMD ["sh", "-c", "echo built; exec sleep inf"]
