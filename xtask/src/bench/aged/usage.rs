//! Counts the requests of some work, and finds the most memory that one of its processes has had.

use std::collections::BTreeSet;
use std::fs;

use cdkd_test_support::{FUNCTIONS, LocalAws};

use crate::bench::deploy::requests::depends_on_clock;
use crate::bench::start;

pub struct Usage {
    /// The requests to all services. A listing counts once for each caller and folder.
    pub requests: f64,
    /// The other requests of listings.
    pub pages: f64,
    /// The most megabytes of `cdkdctl`, or of a function that has sent a request.
    pub memory: f64,
}

impl Usage {
    /// `work` returns the megabytes of `cdkdctl`, if it runs that.
    pub fn measure(aws: &LocalAws, work: impl FnOnce() -> Result<f64, String>) -> Result<Self, String> {
        let proxy = aws.fault_proxy();
        for process in function_processes(aws) {
            // This resets the peak of the resident memory (proc_pid_clear_refs(5)). The process may have ended.
            let _ended = fs::write(format!("/proc/{process}/clear_refs"), "5");
        }

        let mark = proxy.last();
        let of_command = work()?;
        let log = proxy.log(mark);
        let callers: BTreeSet<&str> = log.iter().filter_map(|request| request.function.as_deref()).collect();
        let processes = callers.into_iter().flat_map(|function| start::processes_of(function, aws.folder()));
        let peaks = processes.filter_map(|process| start::peak(process).ok());
        let memory = peaks.map(start::megabytes).fold(of_command, f64::max);

        // The proxy keeps only the last requests of very much work, but their numbers go on.
        let forgotten = log.first().map_or(0, |first| first.seq - mark - 1);
        let mut requests = u32::try_from(forgotten).map_or(f64::MAX, f64::from);
        let mut pages = 0.0;
        let mut listings = BTreeSet::new();
        for request in log.iter().filter(|request| !depends_on_clock(request)) {
            let is_listing = request.service == "s3" && request.operation.starts_with("List");
            if is_listing && !listings.insert((&request.function, &request.operation, &request.resource)) {
                pages += 1.0;
            } else {
                requests += 1.0;
            }
        }
        Ok(Self { requests, pages, memory })
    }
}

fn function_processes(aws: &LocalAws) -> Vec<u32> {
    FUNCTIONS.iter().flat_map(|name| start::processes_of(&format!("cdkd-{name}"), aws.folder())).collect()
}
