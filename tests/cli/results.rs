//! Results report what went wrong: warnings, SLOs and headlines.
