"""The FIX gateway: order entry, drop copy and market data sessions in front of the exchange's streams."""
