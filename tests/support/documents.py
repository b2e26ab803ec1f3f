"""Build the document of an aggregation, as the command and Python do."""

from pixel_quorum.curves.report.document import build_document
from pixel_quorum.curves.report.table_columns import TableColumns


def build_curves_document(aggregate):
    return build_document(aggregate, TableColumns(aggregate))
