//! Subjects and pings of publishers.
