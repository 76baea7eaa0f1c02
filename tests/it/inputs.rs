//! Configuration, key and certificate files load as people save them.
