//! Tests the shared cache with the real Cargo, which needs a linker.

use sizegate_test_support::toolchain;

#[test]
fn a_dependency_with_generated_sources_stays_compiled_after_its_checkout_is_deleted() {
    toolchain::require("a C compiler");
    let output = super::run(
        r#"
        unset CARGO_TARGET_DIR
        mkdir -p dependency/src
        printf '[package]\nname = "dependency"\nedition = "2024"\n' >dependency/Cargo.toml
        echo 'fn main() { std::fs::write(std::env::var("OUT_DIR").unwrap() + "/made.rs", "").unwrap(); }' >dependency/build.rs
        echo 'include!(concat!(env!("OUT_DIR"), "/made.rs"));' >dependency/src/lib.rs
        for checkout in a b; do
          mkdir $checkout/src
          touch $checkout/src/lib.rs
          printf '[package]\nname = "sizegate"\nedition = "2024"\n[dependencies]\ndependency.path = "../dependency"\n' >$checkout/Cargo.toml
        done
        for checkout in a b; do
          $checkout/scripts/shared-cache.sh borrow
          (cd $checkout && cargo build --offline --color never 2>&1) | awk '$1 == "Compiling" { print $2 }'
          $checkout/scripts/shared-cache.sh release
          rm -r $checkout
        done
    "#,
    );
    assert_eq!(output, "dependency\nsizegate\nsizegate\n");
}
