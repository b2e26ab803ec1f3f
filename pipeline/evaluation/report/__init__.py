"""Statistics to what people see: sections, tables, figures."""
