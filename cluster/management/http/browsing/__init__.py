"""The console's key browser: listing databases, displaying values, and editing them safely."""
