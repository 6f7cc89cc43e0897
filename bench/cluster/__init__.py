"""Part `cluster`: the JetStream engine on three nodes, compared with the local engine."""
