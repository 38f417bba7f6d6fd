//! Commands that work in an empty folder.
