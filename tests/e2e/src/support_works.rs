//! Tests the parts of the test support that need no broker.

use sizegate_test_support::batch::batch_of_bytes;

#[test]
fn a_batch_has_exactly_the_wire_bytes_asked_for() {
    for bytes in [
        69, 70, 127, 132, 133, 134, 190, 512, 8_253, 8_254, 8_255, 65_536, 1_048_588, 2_097_230,
    ] {
        assert_eq!(batch_of_bytes(bytes).build().len(), bytes);
    }
}
