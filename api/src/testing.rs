//! The checks that the targets in `chaos/fuzz` run. They belong to the crate, so that its tests compile them.

pub use crate::input::oracle::check_query_parameters;
pub use crate::otlp::decompress_oracle::check_decompression;
pub use crate::wire::otlp_json::oracle::check_otlp_json;
pub use crate::wire::zipkin::oracle::check_zipkin_json;

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_seeds_of_the_fuzz_targets_pass() {
        let check_seeds = |target: &str, check: fn(&[u8])| {
            let folder = format!(
                "{}/../chaos/fuzz/seeds/{target}",
                env!("CARGO_MANIFEST_DIR")
            );
            for seed in fs::read_dir(folder).unwrap() {
                check(&fs::read(seed.unwrap().path()).unwrap());
            }
        };
        check_seeds("decompress", check_decompression);
        check_seeds("otlp_json", check_otlp_json);
        check_seeds("zipkin_json", check_zipkin_json);
        check_seeds("query_parameters", |seed| {
            check_query_parameters(&String::from_utf8_lossy(seed))
        });
    }
}
