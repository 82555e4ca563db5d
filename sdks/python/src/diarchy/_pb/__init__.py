"""The messages of both protocols, as `make proto` generates them."""
