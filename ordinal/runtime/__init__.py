"""What any process needs from its environment: times, tasks, files and output. It imports no other package."""
