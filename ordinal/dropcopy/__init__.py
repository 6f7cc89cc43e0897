"""The member side: records a drop copy from a FIX venue and books its fills."""
