"""What a user tells a sandbox to do: rules, steps and templates, and the requests that they match."""
