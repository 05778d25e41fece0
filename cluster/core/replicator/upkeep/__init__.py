"""Background work on registers, such as clearing abandoned promises."""
