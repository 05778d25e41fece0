"""From written text to checked values: options, TOML, text files and plain data."""
