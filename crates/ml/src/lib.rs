//! Models for anomaly detection and forecasting.
