"""The member side: records a drop copy from any FIX venue and books its fills."""
