//! Tickets after a move, and erased values.
