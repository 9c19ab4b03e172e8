//! Queries over more data than one request reads.

mod cold_columns;
mod many_archives;
mod out_of_time;
mod series_cached;
mod series_sampled;
mod series_summed;
mod survey_sampled;
