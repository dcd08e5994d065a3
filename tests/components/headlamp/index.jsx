// Headlamp's pages without its sidebar and top bar. Its modules import each other cyclically: keep this order.
import 'headlamp/i18n/config';
import 'headlamp/lib/router';
import store from 'headlamp/redux/stores/store';
import RouteSwitcher from 'headlamp/components/App/RouteSwitcher';
import { ActivitiesRenderer } from 'headlamp/components/activity/Activity';
import { request } from 'headlamp/lib/k8s/api/v1/clusterRequests';
import { queryClient } from 'headlamp/lib/queryClient';
import { createMuiTheme } from 'headlamp/lib/themes';
import { setConfig } from 'headlamp/redux/configSlice';
import { ThemeProvider } from '@mui/material/styles';
import { QueryClientProvider } from '@tanstack/react-query';
import { SnackbarProvider } from 'notistack';
import { createRoot } from 'react-dom/client';
import { Provider } from 'react-redux';
import { BrowserRouter } from 'react-router-dom';

const { clusters } = await request('/config', {}, false, false);
store.dispatch(setConfig({ clusters: Object.fromEntries(clusters.map((c) => [c.name, c])) }));

// Start at the cluster's overview. Headlamp's own redirect leaves this page empty.
if (!location.pathname.split('/')[2])
  history.replaceState(null, '', `${window.headlampBaseUrl}/c/${clusters[0].name}/`);

// The full Headlamp also polls this, which is how an idle page receives `X-Reload`.
setInterval(() => request('/healthz', { isJSON: false }).catch(() => {}), 5000);

createRoot(document.getElementById('root')).render(
  <Provider store={store}>
    <QueryClientProvider client={queryClient}>
      <ThemeProvider theme={createMuiTheme({ name: 'light' })}>
        <SnackbarProvider>
          <BrowserRouter basename={window.headlampBaseUrl}>
            <main id="main">
              <RouteSwitcher requiresToken={() => false} />
            </main>
            <ActivitiesRenderer />
          </BrowserRouter>
        </SnackbarProvider>
      </ThemeProvider>
    </QueryClientProvider>
  </Provider>,
);
