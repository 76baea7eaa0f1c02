//! Tests that a request gets the same response directly from a real broker and through sizegate,
//! except for error messages.
//!
//! Each case is sent over both paths, to identically configured topics. A probe request follows
//! each case, to show whether the connection is still alive, closed or hung. A case declares its
//! expected difference with [`Intended`].

#![expect(
    clippy::disallowed_fields,
    reason = "these tests read requests as they are on the wire"
)]

mod passing;
mod produce;
mod raw;
mod requests;
mod rest;
mod together;
mod ways;

/// Defines one test per Kafka release for each of these functions.
macro_rules! on_each_kafka {
    ($($module:ident::$test:ident),+ $(,)?) => {
        mod kafka_4_3_0 {
            $(#[test]
            fn $test() {
                super::$module::$test("4.3.0");
            })+
        }
        mod latest_kafka {
            $(#[test]
            fn $test() {
                super::$module::$test(sizegate_test_support::LATEST_KAFKA);
            })+
        }
    };
}

on_each_kafka![
    passing::corrupted_large_requests_sent_in_fragments,
    produce::sizes_around_the_limit_at_every_version_acks_and_codec,
    produce::invalid_batches_that_the_broker_rejects_before_or_after_its_size_check,
    produce::topics_and_partitions_that_do_not_exist,
    produce::a_partition_named_twice_counts_once_with_its_last_batch,
    produce::a_topic_repeated_in_many_entries_is_answered_once_per_partition,
    produce::refused_and_valid_partitions_in_one_request,
    produce::transactional_batches_out_of_order,
    together::invalid_batches_mixed_with_others_and_repeated_in_a_partition,
    together::null_records_for_a_partition_that_does_not_exist,
    requests::unknown_tagged_fields,
    requests::client_ids_of_every_kind,
    requests::unknown_api_keys_and_versions,
    requests::frames_of_impossible_lengths,
    requests::api_versions_in_every_version,
    requests::pipelined_requests_are_answered_in_order,
    rest::every_other_request_in_every_version_with_a_minimal_body,
    rest::every_request_in_every_version_without_a_body,
    rest::requests_about_a_topic_with_records,
];
