"""FIX clients: the terminal, certification, the bots and the replay of recorded order flow."""
