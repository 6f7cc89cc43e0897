"""FIX client tools and generated FIX reference pages."""
