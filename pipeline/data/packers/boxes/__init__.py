"""The boxes of lists, and the records and conventions that `data.annotations` shares with them."""
