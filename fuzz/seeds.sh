#!/usr/bin/env bash
# seeds.sh   writes the first inputs of every target to fuzz/corpus/TARGET. Batches and errors come from real clients.
#
# An input starts with the parameters in its target's signature, in little-endian order.
set -euo pipefail
cd "$(dirname "$0")"
sed -n '/^\[\[bin/,$s|^name = "\(.*\)"|corpus/\1|p' Cargo.toml | xargs mkdir -p

hex() { printf '%b' "$(tr -d ' \n' | sed 's/../\\x&/g')"; }
# seed TARGET/NAME HEX [FILE]
seed() { { hex <<<"$2" && cat "${3:-/dev/null}"; } >"corpus/$1"; }

codecs=(none gzip snappy lz4 zstd)
for file in ../tests/data/batches/*.bin; do
  name=${file##*/}
  # Large inputs slow the fuzzer down.
  [ "$(wc -c <"$file")" -le 20000 ] || continue
  seed "inspect/$name" 0010 "$file"
  seed "divide/$name" '02 15 00' "$file"
  seed "claim_check/$name" '0001 0000 0000 0000 000000 00' "$file"
  codec=$(($(od -An -tu1 -j22 -N1 "$file") & 7))
  if [ "$codec" = 0 ]; then
    tail -c +62 "$file" | seed "record_walk/$name" "$(od -An -tx1 -j60 -N1 "$file") 0700" -
  else
    tail -c +62 "$file" >"corpus/codec_${codecs[$codec]}/$name"
  fi
done
# Generated records (see src/input.rs), in each encoding: five or seventy, with a key, a value and two headers.
for mode in 01 02 03 04 05 07; do
  for count in 5 70; do
    records="$mode $(printf '%0122d' 0) $(printf '010300 026b 04c0616263 06 010278 0204612f62 %.0s' $(seq $count))"
    seed "divide/generated-$mode-$count" "02 1a $records"
    seed "claim_check/generated-$mode-$count" "0000 0000 000b 0008 01${mode}24 $records"
  done
done

for file in ../tests/data/errors/*.txt; do
  seed "explain_error/${file##*/}" '50 00 00000000' "$file"
done
# The sentences of other programs, from the recogniser's tests, and sizegate's own messages.
n=0
{ sed -n 's/^    ("//p' ../crates/advice/tests/it/diagnosis/sentences.rs && cat errors.txt; } | while read -r line; do
  seed "explain_error/line-$((n += 1))" '50 00 00000000' - <<<"$line"
done

# Produce requests from the client id on, with two topics and three partitions.
id=000102030405060708090a0b0c0d0e0f
while read -r version body; do
  seed "produce_request/$version" "$version 00000000 0000 00$version 00000007 $body"
  seed "walker/produce-$version" "03 $version 03 $body"
  for limit in 0000 2800 ffff; do
    seed "request_split/$version-$limit" "$limit 02 0000 00 $version $body"
  done
done <<EOF
08 000163 ffff ffff 00001000 00000002 000174 00000002 00000000 00000002 6162 00000001 ffffffff 000175 00000001 00000000 00000001 63
09 000163 00 00 ffff 00001000 03 0274 03 00000000 03 6162 01050178 00000001 00 00 00 0275 02 00000000 02 63 00 00 00
0d 000163 00 0278 0001 00001000 03 $id 03 00000000 03 6162 00 00000001 00 00 00 ${id/00/ff} 02 00000000 02 63 00 00 00
EOF
# The filler is 64 KiB of records, or a tagged field of that size.
seed request_split/large-records 'ffff 02 1600 40 09 000163 00 00 ffff 00001000 02 0274 03 00000000 818004 00 00000001 0263 00 00 00'
seed request_split/large-tag 'ffff 02 1900 40 09 000163 00 00 ffff 00001000 02 0274 03 00000000 01 0105808004 00000001 0263 00 00 00'

long=0000000000000005
node='00000001 0262 00002384 00 00'
seed produce_response/8 "08 00000000 00000007 00000001 000174 00000001 00000000 000a $long $long $long 00000001 00000000 000178 000179 00000000"
seed produce_response/13 "0d 00000000 00000007 00 02 $id 02 00000000 0006 $long $long $long 01 00 01 0009 ${long}00 00 00000000 01 000d 02 $node"

partition='0000 00000000 00000001 00000000 03 00000001 00000002 02 00000001 01 00'
topics="0263 00000001 03 0000 0274 $id 00 04 $partition $partition $partition 80000000 00 0003 0275 $id 00 01 80000000 00 00"
seed walker/metadata-12 "02 0c 30 $topics"
seed metadata/12 "0c 0600 00 00 $topics"
partition='0000 00000000 00000001 00000001 00000001 00000001 00000001 00000000'
seed metadata/5 "05 0600 00 00 000163 00000001 00000002 0000 000174 00 00000002 $partition $partition 0000 000175 00 00000000"
seed addresses/metadata-12 "04 0c 09 00000007 00 00000000 03 $node $node $topics"
seed addresses/metadata-1 '04 01 09 00000007 00000001 00000001 000162 00002384 ffff 00000001 00000000'
seed addresses/fetch-tail "06 00 01 01 0019 03 $node $node"
seed addresses/share-fetch-tail "07 00 09 03 $node $node 00"

printf '\0user\0secret' | seed sasl/plain '00 01 00000000 0024 0001 00000007 ffff 0000000c' -
printf 'n,,n=a=2Cb=3D,r=x\0' | seed sasl/scram '01 02 00000000 0024 0002 00000007 ffff 00 12' -

# A magic 1 message: alone, in a gzip wrapper and in a snappy wrapper.
message="$long 00000019 00000000 01 00 $long 00000001 6b 00000002 6162"
seed message_set/plain "4000 $message $message"
for wrapper in "01$(hex <<<"$message" | gzip -n | od -An -v -tx1 | tr -d ' \n')" "022590${message// /}"; do
  codec=${wrapper:0:2} bytes=$((${#wrapper} / 2 - 1))
  seed "message_set/$codec" "8000 $long $(printf '%08x 00000000 01 %s ffffffff %08x' $((bytes + 22)) "$codec $long" $bytes) ${wrapper:2}"
done

# Parameters: request (0), ShareFetch response (1) or Fetch response (2); version - 4; bytes in a piece.
# Version 12, a frame of one topic "t" with partition 0 at offset 5, 1 MiB, client id "c".
hex >corpus/fetch/request-12 <<'EOF'
00 08 07  00000045 0001 000c 00000001 0001 63 00
ffffffff 000001f4 00000001 03200000 00 00000000 ffffffff
02 02 74 02 00000000 ffffffff 0000000000000005 ffffffff ffffffffffffffff 00100000 00 00
01 01 00
EOF
# Version 4 names topics with two bytes of length and has no sessions.
hex >corpus/fetch/request-4 <<'EOF'
00 00 03  00000033 0001 0004 00000001 0001 63
ffffffff 000001f4 00000001 03200000 00
00000001 0001 74 00000001 00000000 0000000000000005 00100000
EOF
# A response of one topic and partition with a real batch, in both encodings.
batch=$(od -An -v -tx1 ../tests/data/batches/confluent-none-one-random-9000.bin | tr -d ' \n')
bytes=$((${#batch} / 2))
{
  printf '02 08 11 00 00000000 0000 00000000 02 02 74 02 00000000 0000 0000000000000001 0000000000000001 '
  printf '0000000000000000 00 ffffffff %02x%02x %s 00 00 00' $(((bytes + 1) % 128 + 128)) $(((bytes + 1) / 128)) "$batch"
} | hex >corpus/fetch/response-12
{
  printf '02 00 11 00000000 00000001 0001 74 00000001 00000000 0000 0000000000000001 0000000000000001 '
  printf '00000000 %08x %s' "$bytes" "$batch"
} | hex >corpus/fetch/response-4

# Parameters: which request (0 to 2), its version.
# CreateTopics 7: topic "t", one assignment, max.message.bytes=1 and segment.bytes=null.
hex >corpus/config_request/create-7 <<'EOF'
00 07  00000000 0013 0007 00000007 ffff 00
02 02 74 ffffffff ffff 02 00000000 02 00000001 00 03
12 6d61782e6d6573736167652e6279746573 02 31 00
0e 7365676d656e742e6279746573 00 00 00 00001000 00 00
EOF
# AlterConfigs 1: topic "t", compression.type=zstd.
hex >corpus/config_request/replace-1 <<'EOF'
01 01  00000000 0021 0001 00000007 ffff
00000001 02 0001 74 00000001 0010 636f6d7072657373696f6e2e74797065 0004 7a737464 00
EOF
# IncrementalAlterConfigs 1: all brokers, DELETE message.max.bytes.
hex >corpus/config_request/change-1 <<'EOF'
02 01  00000000 002c 0001 00000007 ffff 00
02 04 01 02 12 6d6573736167652e6d61782e6279746573 01 00 00 00 00 00
EOF
