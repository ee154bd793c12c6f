"""The audit of payments, with its shops and its clients."""
