//! Tests of the supervisor's stop order and failure policies, on a paused clock.

use std::sync::Mutex;

use super::*;

type Log<T> = Arc<Mutex<Vec<T>>>;

#[tokio::test(start_paused = true)]
async fn services_stop_one_at_a_time_in_reverse_order() {
    let (log, shutdown) = (Log::default(), CancellationToken::new());
    let mut supervisor = Supervisor::new(shutdown.clone());
    for (name, seconds) in [("first", 1), ("second", 5)] {
        let run = move |log: Log<&'static str>, stop: CancellationToken| async move {
            stop.cancelled().await;
            sleep(Duration::from_secs(seconds)).await;
            log.lock().unwrap().push(name);
            Ok(())
        };
        supervisor.start(from_fn(name, OnFailure::StopDaemon, log.clone(), run));
    }
    supervisor.stop().await.unwrap();
    assert_eq!(*log.lock().unwrap(), ["second", "first"]);
    assert!(!shutdown.is_cancelled());
}

#[tokio::test(start_paused = true)]
async fn failed_service_restarts_with_back_off_that_resets_after_a_long_run() {
    let (starts, shutdown, begin) = (Log::default(), CancellationToken::new(), Instant::now());
    let run = move |starts: Log<u64>, _| async move {
        starts.lock().unwrap().push(begin.elapsed().as_secs());
        let attempt = starts.lock().unwrap().len();
        assert!(attempt != 2, "the second attempt panics");
        if attempt == 4 {
            sleep(BACKOFF_MAX).await;
        }
        Err(Error::internal("broken"))
    };
    let mut supervisor = Supervisor::new(shutdown.clone());
    supervisor.start(from_fn("flaky", OnFailure::Restart, starts.clone(), run));
    sleep(Duration::from_secs(69)).await;
    supervisor.stop().await.unwrap();
    assert_eq!(*starts.lock().unwrap(), [0, 1, 3, 7, 68]);
    assert_eq!(begin.elapsed().as_secs(), 69, "stopping interrupts the back-off");
    assert!(!shutdown.is_cancelled());
}

#[tokio::test(start_paused = true)]
async fn panic_of_an_essential_service_stops_the_daemon() {
    let shutdown = CancellationToken::new();
    let mut supervisor = Supervisor::new(shutdown.clone());
    supervisor.start(from_fn("vital", OnFailure::StopDaemon, (), |(), _| async { panic!("bug") }));
    shutdown.cancelled().await;
    let error = supervisor.stop().await.unwrap_err();
    assert!(error.message.contains("service \"vital\" failed"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn finished_service_is_not_restarted() {
    let runs = Log::default();
    let mut supervisor = Supervisor::new(CancellationToken::new());
    let run = |runs: Log<&'static str>, _| async move {
        runs.lock().unwrap().push("run");
        Ok(())
    };
    supervisor.start(from_fn("once", OnFailure::Restart, runs.clone(), run));
    sleep(BACKOFF_MAX).await;
    supervisor.stop().await.unwrap();
    assert_eq!(*runs.lock().unwrap(), ["run"]);
}
