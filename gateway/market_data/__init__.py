"""The market data application: book, trade, security status and security list subscriptions over FIX."""
