//! Heads and manifests whose bytes were changed before their checksum was made.

#[path = "support/sealed_archive.rs"]
#[allow(unreachable_pub)]
mod sealed_archive;

use sealed_archive::check_any;

#[test]
fn changed_heads_and_manifests_are_refused_or_stay_within_their_objects() {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/archive-1");
    let mut checked = 0;
    for file in std::fs::read_dir(dir).unwrap() {
        let bytes = std::fs::read(file.unwrap().path()).unwrap();
        if !bytes.starts_with(b"SPDRL") {
            continue;
        }
        let fields = &bytes[..bytes.len() - 8];
        for at in 0..fields.len() {
            check_any(&fields[..at]);
            for byte in [0, 1, 0x3f, 0x7f, 0x80, 0xff] {
                check_any(&[&fields[..at], &[byte], &fields[at + 1..]].concat());
            }
            check_any(&[&fields[..at], &[0xff; 9], &[1], &fields[at + 1..]].concat());
        }
        checked += 1;
    }
    assert_eq!(checked, 2);
}
