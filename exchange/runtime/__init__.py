"""What any process needs: times, tasks, files, output, system calls and fair queues. It imports no other package."""
