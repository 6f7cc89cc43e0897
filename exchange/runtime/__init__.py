"""What any process needs: times, tasks, files, output and text patterns. It imports no other package."""
